"""What the buttons do. Each calls one function of the extension, which also decides whether the role may."""

from threading import Timer
from typing import Any

from flask import Blueprint, flash, g, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue
from psycopg.errors import ObjectNotInPrerequisiteState

from outbox_relay.admin.calls import PAUSE, RESEND, RESUME
from outbox_relay.admin.session import Connection
from outbox_relay.console import states
from outbox_relay.console.database import PREPARE_TRANSACTION
from outbox_relay.console.destinations import WEBHOOK_RELAY
from outbox_relay.console.formats import as_uuid, counted
from outbox_relay.console.once import acts_on
from outbox_relay.console.queries import OF_DESTINATION, may_use, query

blueprint = Blueprint("actions", __name__)

DRAIN_SECONDS = 5
MAX_NOTICES = 2     # they travel in the cookie


def call(function: str, **values: object) -> tuple[Any, list[str]]:
    """Calls it with the form's destination, and commits. Returns its result, and its notices and warnings."""
    notices: list[str] = []
    connection: Connection = g.connection
    connection.add_notice_handler(lambda notice: notices.append(f"{notice.message_primary}. {notice.message_hint or ''}"))
    result = query(f"SELECT outbox.{function} AS result", kind=request.form.get("kind"), name=request.form.get("name"),
                   reason=request.form.get("reason") or None, **values)[0]["result"]
    connection.commit()
    return result, notices


def report(message: str, notices: list[str], has_effect: bool = True) -> None:
    flash(message, "good" if has_effect else "warning")
    for notice in notices[:MAX_NOTICES]:
        flash(notice, "warning")


def redirect_to(endpoint: str) -> ResponseReturnValue:
    return redirect(url_for(endpoint, kind=request.form["kind"], name=request.form["name"]), 303)


def selected_event() -> str | None:
    """None means all dead letters. A missing field must never mean that."""
    return None if request.form.get("all") == "yes" else request.form["event_id"]


@blueprint.get("/pause")
def confirm_pause() -> str:
    return render_template("pause.html", kind=request.args["kind"], name=request.args["name"])


@blueprint.post("/pause")
@acts_on("pause_destination", states.rest)
def pause() -> ResponseReturnValue:
    _, notices = call(PAUSE)
    report("Paused. Its events wait until you resume it.", notices)
    return redirect_to("pages.destination")


@blueprint.post("/resume")
@acts_on("resume_destination", states.rest)
def resume() -> ResponseReturnValue:
    _, notices = call(RESUME)
    report("Resumed.", notices)
    return redirect_to("pages.destination")


@blueprint.post("/retry")
@acts_on("retry_now", states.identity)
def retry() -> ResponseReturnValue:
    count, notices = call("retry_now(%(kind)s, %(name)s)")
    report("The pull reads its source now." if count is None else f"Retrying {counted(count, 'event')} now.", notices, count != 0)
    return redirect_to("pages.destination")


@blueprint.post("/ping")
@acts_on("ping_webhook", states.identity)
def ping() -> ResponseReturnValue:
    _, notices = call("ping_webhook(%(name)s)")
    report("Queued a test event of the type outbox.webhook.ping.", notices)
    return redirect_to("pages.destination")


@blueprint.post("/acknowledge")
@acts_on("resume_destination", states.losses)
def acknowledge() -> ResponseReturnValue:
    """Resuming clears the report of lost events. It must not also end a pause that the page did not show."""
    done = query("SELECT outbox.resume_destination(kind, name) FROM outbox.destinations"
                 " WHERE kind = %(kind)s AND name = %(name)s AND state NOT IN ('paused', 'disabled')",
                 kind=request.form["kind"], name=request.form["name"])
    g.connection.commit()
    report("Acknowledged." if done else "Nothing was changed, because it is now paused or disabled.", [], bool(done))
    return redirect_to("pages.destination")


@blueprint.post("/reset")
@acts_on("reset_stats", states.losses)
def reset() -> ResponseReturnValue:
    _, notices = call("reset_stats(%(name)s)")
    report("Reset the relay's statistics.", notices)
    return redirect_to("pages.destination")


def wait_until_settled(kind: str, name: str) -> None:
    """The procedure commits while it waits, so it cannot run in the request's transaction, or under that one's timeout."""
    connection: Connection = g.connection
    connection.rollback()
    connection.autocommit = True
    timeout = Timer(DRAIN_SECONDS + 2, connection.cancel)       # for a lock that keeps it from starting
    timeout.start()
    try:
        connection.execute("CALL outbox.drain_destination(%s::pg_catalog.text, %s::pg_catalog.text, %s::pg_catalog.interval)",
                           (kind, name, f"{DRAIN_SECONDS} seconds"))
    finally:
        timeout.cancel()
    connection.autocommit = False
    connection.execute(PREPARE_TRANSACTION)


@blueprint.post("/drain")
@acts_on("drain_destination", None)
def drain() -> ResponseReturnValue:
    kind, name = request.form["kind"], request.form["name"]
    try:
        wait_until_settled(kind, name)
    except ObjectNotInPrerequisiteState as error:
        flash(f"Not drained: {error.diag.message_primary}. {error.diag.message_detail or ''}"[:1000], "warning")
        return redirect_to("pages.destination")
    # A relay also counts a parked event as settled.
    parked = query("SELECT sum(parked) FROM outbox.stats() WHERE relay = %(name)s", name=name)[0]["sum"] if kind == "relay" else 0
    # The relay for webhooks settles an event when it has queued it for each webhook.
    is_for_webhooks = (kind, name) == ("relay", WEBHOOK_RELAY)
    if is_for_webhooks and (pending := query("SELECT sum(backlog) FROM outbox.webhooks")[0]["sum"]):
        flash(f"Not drained: its webhooks have {counted(pending, 'pending event')}.", "warning")
    elif parked:
        flash(f"Not drained: it has {counted(parked, 'parked event')}.", "warning")
    else:
        flash("Drained. No earlier event is still on its way.", "good")
    return redirect_to("pages.destination")


@blueprint.get("/skip")
def confirm_skip() -> str:
    given = {name: request.args[name] for name in ("kind", "name", "event_id")}
    failures = query(f"SELECT event_type, error FROM outbox.retries WHERE {OF_DESTINATION} AND event_id = %(event_id)s LIMIT 1",
                     **given) if may_use("retries") else []
    return render_template("skip.html", failures=failures, **given)


@blueprint.post("/skip")
@acts_on("skip_event", states.identity)
def skip() -> ResponseReturnValue:
    is_skipped, notices = call("skip_event(%(kind)s, %(name)s, %(event_id)s, %(reason)s)", event_id=request.form["event_id"])
    report("Skipped the event. It becomes a dead letter." if is_skipped else "Nothing was skipped.", notices, is_skipped)
    return redirect_to("pages.destination")


@blueprint.post("/resend")
@acts_on("resend", states.dead_letters)
def resend() -> ResponseReturnValue:
    event_id = selected_event()
    count, notices = call(RESEND, event_id=event_id)
    report(f"Resent {counted(count, 'dead letter')}.", notices, count > 0)
    if event := as_uuid(event_id or ""):
        return redirect(url_for("events.event", id=event), 303)
    return redirect_to("pages.destination")


@blueprint.get("/discard")
def confirm_discard() -> str:
    given = {"kind": request.args["kind"], "name": request.args["name"], "event_id": request.args.get("event_id")}
    # The form carries this time, so that letters which die before it is submitted are kept. One letter needs no count.
    (found,) = query(f"""SELECT count(*), now() AS seen_at FROM outbox.dead_letters
                          WHERE {OF_DESTINATION} AND %(event_id)s::text IS NULL""", **given)
    return render_template("discard.html", **given, **found)


@blueprint.post("/discard")
@acts_on("discard_dead", states.identity)
def discard() -> ResponseReturnValue:
    count, notices = call("discard_dead(%(kind)s, %(name)s, %(event_id)s, %(reason)s,"
                          " clock_timestamp() - %(seen_at)s::timestamptz)",
                          event_id=selected_event(), seen_at=request.form.get("seen_at"))
    report(f"Discarded {counted(count, 'dead letter')}.", notices, count > 0)
    return redirect_to("pages.dead_letters")
