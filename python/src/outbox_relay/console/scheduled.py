"""The events that wait for their time."""

from flask import Blueprint, abort, g, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue
from psycopg import IsolationLevel

from outbox_relay.console.actions import call, report
from outbox_relay.console.database import prepare_transaction
from outbox_relay.console.once import Fields, acts_on
from outbox_relay.console.queries import MAX_PAYLOAD, arguments, may_use, paged, query

blueprint = Blueprint("scheduled", __name__)

# This much is granted to pg_monitor.
TOTALS = """
    SELECT count(*) AS waiting, count(*) FILTER (WHERE deliver_at < now() + interval '1 hour') AS within_hour,
           count(*) FILTER (WHERE deliver_at < now() - interval '1 minute') AS late,
           min(deliver_at) FILTER (WHERE deliver_at < '9999-12-31') AS next FROM outbox.scheduled"""
# Python has no infinite times, and none after the year 9999.
COLUMNS = """key, CASE WHEN deliver_at < '9999-12-31' THEN deliver_at END AS due, first_scheduled_at, scheduled_by, event_id,
             event_type, entity_type, entity_id, workspace_id, project_id"""


@blueprint.get("/scheduled")
def scheduled() -> str:
    page = paged(f"""SELECT {COLUMNS} FROM outbox.scheduled
                      WHERE starts_with(key, %(search)s) OR %(search)s IN (event_type, entity_id, workspace_id, project_id)
                      ORDER BY deliver_at""", search=request.args.get("search", "").strip()) if may_use("scheduled") else None
    return render_template("scheduled.html", totals=query(TOTALS)[0], page=page)


@blueprint.get("/scheduled/event")
def event() -> str:
    found = query(f"SELECT {COLUMNS}, left(payload::text, {MAX_PAYLOAD}) AS payload FROM outbox.scheduled WHERE key = %(key)s",
                  **arguments("key"))
    if not found:
        abort(404, "No event with this key is scheduled. It may have been released or cancelled.")
    return render_template("scheduled_event.html", event=found[0], max_payload=MAX_PAYLOAD)


def event_of_key(fields: Fields) -> object:
    if request.method == "POST":
        # The application can replace the event between this query and the call, which must then fail.
        g.connection.rollback()
        g.connection.isolation_level = IsolationLevel.REPEATABLE_READ
        prepare_transaction(g.connection)
    return query("SELECT event_id, deliver_at::text, hashtextextended(payload::text, 0) FROM outbox.scheduled"
                 " WHERE key = %(key)s", key=fields["key"])


@blueprint.post("/unschedule")
@acts_on("unschedule", event_of_key)
def cancel() -> ResponseReturnValue:
    is_cancelled, notices = call("unschedule(%(key)s)", key=request.form["key"])
    report("Cancelled the event." if is_cancelled else "The event had already been released or cancelled.", notices, is_cancelled)
    return redirect(url_for(".scheduled"), 303)
