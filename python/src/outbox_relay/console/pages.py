"""The pages and the two actions. Names can contain any character, so they travel in the query string."""

import time
import uuid
from dataclasses import dataclass
from datetime import timedelta
from urllib.parse import urlencode

from flask import Blueprint, abort, flash, g, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue

from outbox_relay.console import plot as rates
from outbox_relay.console.database import Connection, Row

blueprint = Blueprint("pages", __name__)

PAGE_SIZE = 50
MAX_PAGE = 1_000_000
MAX_PAYLOAD = 100_000       # characters
TRACED_EVENTS = 10
PERIODS = {"hour": timedelta(hours=1), "day": timedelta(days=1), "week": timedelta(days=7)}

# An empty kind or name matches all. Each statement is planned with its values, so the planner drops those conditions.
OF_DESTINATION = "(%(kind)s = '' OR kind = %(kind)s) AND (%(name)s = '' OR name = %(name)s)"
DESTINATIONS = ("SELECT kind, name, state, detail, backlog, now() - oldest_pending AS waiting, dead, delivered"
                " FROM outbox.destinations")
WORST_FIRST = "ORDER BY state IN ('failing', 'disabled') DESC, dead DESC, backlog DESC NULLS LAST, kind, name"


@dataclass(frozen=True)
class Page:
    rows: list[Row]
    number: int
    has_next: bool

    def link(self, number: int) -> str:
        return "?" + urlencode({**request.args.to_dict(), "page": number})


def query(sql: str, **values: object) -> list[Row]:
    connection: Connection = g.connection
    return connection.execute(sql, values).fetchall()


def paged(sql: str, **values: object) -> Page:
    """One row more than fits tells whether there is a next page, which is cheaper than counting."""
    number = min(max(request.args.get("page", 1, type=int), 1), MAX_PAGE)
    rows = query(f"{sql} LIMIT %(limit)s OFFSET %(offset)s", limit=PAGE_SIZE + 1, offset=(number - 1) * PAGE_SIZE, **values)
    return Page(rows[:PAGE_SIZE], number, len(rows) > PAGE_SIZE)


def arguments(*names: str) -> dict[str, str]:
    return {name: request.args.get(name, "") for name in names}


def add_last_errors(rows: list[Row]) -> list[Row]:
    """This column is by far the slowest, so it is not part of the query that sorts all destinations."""
    found = query("SELECT kind, name, last_error FROM outbox.destinations WHERE kind = ANY (%(kinds)s) AND name = ANY (%(names)s)",
                  kinds=[row["kind"] for row in rows], names=[row["name"] for row in rows])
    errors = {(row["kind"], row["name"]): row["last_error"] for row in found}
    return [row | {"last_error": errors.get((row["kind"], row["name"]))} for row in rows]


def latest_requests(condition: str, **values: object) -> list[Row]:
    """These need a grant of their own, without which the rest of a page is still useful."""
    if not query("SELECT has_table_privilege('outbox.webhook_attempts', 'SELECT') AS allowed")[0]["allowed"]:
        return []
    return query("SELECT name, message_id, event_type, finished_at, duration, status, error, response FROM outbox.webhook_attempts"
                 f" WHERE {condition} ORDER BY finished_at DESC LIMIT {PAGE_SIZE}", **values)


@blueprint.get("/")
def overview() -> str:
    # outbox.health() is the worst severity, and calling it too would do the work twice.
    problems = paged("SELECT *, max(severity) OVER () AS worst FROM outbox.problems() ORDER BY severity DESC, problem, relay, lane")
    if not problems.rows and problems.number > 1:
        abort(404, "There are fewer problems now.")
    status = problems.rows[0]["worst"] if problems.rows else "ok"
    worst = query(f"""
        SELECT *, count(*) OVER () AS total, sum(backlog) OVER () AS total_backlog, sum(dead) OVER () AS total_dead,
               max(waiting) OVER () AS longest_wait
          FROM ({DESTINATIONS}) AS d {WORST_FIRST} LIMIT 8""")
    totals = worst[0] if worst else {"total": 0, "total_backlog": 0, "total_dead": 0, "longest_wait": None}
    return render_template("overview.html", status=status, problems=problems, totals=totals, destinations=add_last_errors(worst))


@blueprint.get("/plot")
def plot() -> ResponseReturnValue:
    given = arguments("kind", "name")
    delivered = query(f"SELECT coalesce(sum(delivered), 0) AS total FROM outbox.destinations WHERE {OF_DESTINATION}", **given)
    samples = g.history.add((given["kind"], given["name"]), rates.Sample(time.monotonic(), int(delivered[0]["total"])))
    return render_template("plot.html", plot=rates.draw(samples), window=rates.WINDOW), {"Refresh": str(rates.INTERVAL)}


@blueprint.get("/destinations")
def destinations() -> str:
    page = paged(f"{DESTINATIONS} WHERE %(kind)s IN ('', kind) AND strpos(lower(name), lower(%(search)s)) > 0 {WORST_FIRST}",
                 **arguments("kind", "search"))
    return render_template("destinations.html", page=page, destinations=add_last_errors(page.rows))


@blueprint.get("/destination")
def destination() -> str:
    given = arguments("kind", "name")
    found = query(f"{DESTINATIONS} WHERE kind = %(kind)s AND name = %(name)s", **given)
    if not found:
        abort(404, "There is no such destination. It may have been dropped.")
    requests = latest_requests("name = %(name)s", **given) if given["kind"] == "webhook" else []
    return render_template("destination.html", destination=add_last_errors(found)[0], requests=requests)


@blueprint.get("/jobs")
def jobs() -> str:
    return render_template("jobs.html", page=paged("SELECT * FROM outbox.jobs ORDER BY state = 'running' DESC, job_id DESC"))


@blueprint.get("/dead-letters")
def dead_letters() -> str:
    page = paged(f"""
        SELECT kind, name, event_id, event_type, attempts, error, died_at FROM outbox.dead_letters
         WHERE {OF_DESTINATION}
           AND (%(search)s = '' OR strpos(lower(concat_ws(' ', name, event_id, event_type, error)), lower(%(search)s)) > 0)
         ORDER BY died_at DESC, kind, name, event_id""", **arguments("kind", "name", "search"))
    return render_template("dead_letters.html", page=page)


@blueprint.get("/dead-letter")
def dead_letter() -> str:
    letters = query(f"""
        SELECT kind, name, event_id, event_type, attempts, error, died_at,
               left(payload, {MAX_PAYLOAD}) AS payload, length(payload) > {MAX_PAYLOAD} AS is_cut
          FROM outbox.dead_letters WHERE kind = %(kind)s AND name = %(name)s AND event_id = %(event_id)s
         ORDER BY died_at LIMIT {PAGE_SIZE}""", **arguments("kind", "name", "event_id"))
    if not letters:
        abort(404, "There is no such dead letter. It may have been resent or discarded.")
    return render_template("dead_letter.html", letters=letters, event=as_uuid(letters[0]["event_id"]))


def as_uuid(text: str) -> uuid.UUID | None:
    try:
        return uuid.UUID(text.strip())
    except ValueError:
        return None


@blueprint.get("/event")
def event() -> str:
    event_id = as_uuid(request.args["id"]) or abort(400, "An event ID is a UUID, such as 019b2b1c-7a3e-7f41-9d0c-2f6b8a51c3e7.")
    return render_template("event.html", event_id=event_id, page=paged("SELECT * FROM outbox.trace_event(%(id)s)", id=event_id),
                           requests=latest_requests("message_id = %(id)s", id=event_id))


@blueprint.get("/trace")
def trace() -> str:
    given = arguments("table", "entity", "key", "period")
    # An OID, unlike a name, needs no privilege on the table's schema.
    tables = {row["name"]: row["oid"]
              for row in query("SELECT target::text AS name, target::oid AS oid FROM outbox.rules ORDER BY 1")}
    page = None
    if given["key"]:
        if not given["entity"] and given["table"] not in tables:
            abort(404, "That table is not tracked. Search by entity type instead.")
        call = "trace_entity(%(entity)s" if given["entity"] else "trace_row(%(oid)s::oid"
        page = paged(f"SELECT * FROM outbox.{call}, %(key)s, now() - %(age)s::interval, {TRACED_EVENTS})",
                     oid=tables.get(given["table"]), age=PERIODS.get(given["period"]), **given)
    return render_template("trace.html", tables=tables, periods=PERIODS, page=page, limit=TRACED_EVENTS)


def decide(call: str, verb: str, **values: object) -> Row:
    """Calls the function on the dead letters that the form selects, commits, and reports the result. Returns the selection."""
    form = request.form
    # A missing field must never mean all of them.
    selection = {"kind": form["kind"], "name": form["name"], "event_id": None if form.get("all") == "yes" else form["event_id"]}
    warnings: list[str] = []
    connection: Connection = g.connection
    connection.add_notice_handler(lambda notice: warnings.append(f"{notice.message_primary}. {notice.message_hint or ''}"))
    count = query(f"SELECT outbox.{call} AS count", **values, **selection)[0]["count"]
    connection.commit()
    flash(f"{verb} {count:,} dead letter{'' if count == 1 else 's'}.", "good" if count else "warning")
    for warning in warnings[:3]:        # they travel in the cookie
        flash(warning, "warning")
    return selection


@blueprint.post("/resend")
def resend() -> ResponseReturnValue:
    selection = decide("resend(%(kind)s, %(name)s, %(event_id)s)", "Resent")
    if event_id := as_uuid(selection["event_id"] or ""):
        return redirect(url_for(".event", id=event_id), 303)
    return redirect(url_for(".destination", kind=selection["kind"], name=selection["name"]), 303)


@blueprint.get("/discard")
def confirm_discard() -> str:
    given = {"kind": request.args["kind"], "name": request.args["name"], "event_id": request.args.get("event_id")}
    # The form carries this time, so that letters which die before it is submitted are kept. One letter needs no count.
    (found,) = query(f"""SELECT count(*), now() AS seen_at FROM outbox.dead_letters
                          WHERE {OF_DESTINATION} AND %(event_id)s::text IS NULL""", **given)
    return render_template("discard.html", **given, **found)


@blueprint.post("/discard")
def discard() -> ResponseReturnValue:
    selection = decide("discard_dead(%(kind)s, %(name)s, %(event_id)s, %(reason)s, clock_timestamp() - %(seen_at)s::timestamptz)",
                       "Discarded", reason=request.form.get("reason") or None, seen_at=request.form.get("seen_at"))
    return redirect(url_for(".dead_letters", kind=selection["kind"], name=selection["name"]), 303)
