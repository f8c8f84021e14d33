"""The pages on events: the latest ones, one event with its state at each destination, and the events of a row."""

from datetime import datetime, timedelta, timezone
from uuid import UUID

from flask import Blueprint, abort, render_template, request

from outbox_relay.admin.calls import EVENT_COLUMNS, SMALL_PAYLOAD, TRACE_EVENT, TRACED_EVENTS, like_pattern
from outbox_relay.admin.session import Row
from outbox_relay.console.changes import changes_in
from outbox_relay.console.destinations import tracking_pulls
from outbox_relay.console.formats import as_uuid, tone
from outbox_relay.console.queries import (MAX_PAYLOAD, PAGE_SIZE, arguments, latest_requests, link_with, may_use, page_of, paged,
                                          query)

blueprint = Blueprint("events", __name__)

# The log has an index only on id, so a filter has to read events. This many keep a page well below a second.
SEARCHED_EVENTS = 100_000
MAX_ID = 2 ** 63 - 1
MAX_LISTED_PAYLOAD = 20_000         # characters, above which the list shows no changes
MAX_COMPARED_PAYLOAD = 2_000_000    # and above which the event's own page shows none
TRACE_DEPTHS = (TRACED_EVENTS, 100, 1000)       # the last is the most that the functions allow
PERIODS = {"hour": timedelta(hours=1), "day": timedelta(days=1), "week": timedelta(days=7)}

MATCHES = """
    (%(type)s = '' OR event_type LIKE %(pattern)s) AND (%(entity)s = '' OR entity_type = %(entity)s)
    AND (%(key)s = '' OR entity_id = %(key)s) AND (%(tenant)s = '' OR %(tenant)s IN (workspace_id, project_id))"""


def id_argument(name: str, default: int) -> int:
    return min(max(request.args.get(name, default, type=int), 0), MAX_ID)


def id_at(name: str, default: int) -> int:
    """An event's id is the time at which it was written, in microseconds. A time without a zone is UTC."""
    if not (text := request.args.get(name, "").strip()):
        return default
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        abort(400, "Give a time as in 2026-12-31 23:59, in UTC.")
    return max(round(time.replace(tzinfo=time.tzinfo or timezone.utc).timestamp() * 1_000_000), 0)


def end_of_search(before: int) -> Row | None:
    """The oldest event that one page searches. None: it searches all the rest."""
    found = query("SELECT id, to_timestamp(id / 1e6) AS at FROM outbox.event WHERE id < %(before)s ORDER BY id DESC"
                  " OFFSET %(offset)s LIMIT 1", before=before, offset=SEARCHED_EVENTS - 1)
    return found[0] if found else None


@blueprint.get("/events")
def events() -> str:
    given = {name: value.strip() for name, value in arguments("type", "entity", "key", "tenant").items()}
    first, latest = id_at("from", 0), id_at("to", MAX_ID)
    before = min(id_argument("before", MAX_ID), latest)
    end = end_of_search(before) if any(given.values()) else None
    end = end if end and end["id"] > first else None
    rows = query(f"""
        SELECT {EVENT_COLUMNS}, {SMALL_PAYLOAD} AS payload
          FROM (SELECT * FROM outbox.event WHERE id < %(before)s AND id >= %(oldest)s AND {MATCHES}
                 ORDER BY id DESC LIMIT {PAGE_SIZE + 1}) AS e ORDER BY id DESC""",
                 before=before, oldest=end["id"] if end else first, pattern=like_pattern(given["type"]), size=MAX_LISTED_PAYLOAD,
                 **given)
    is_full = len(rows) > PAGE_SIZE
    last = rows[PAGE_SIZE - 1] if is_full else end
    return render_template("events.html", rows=[row | {"changes": changes_in(row["payload"])} for row in rows[:PAGE_SIZE]],
                           newest=link_with(before="") if before < latest else None, older=last and link_with(before=last["id"]),
                           searched_until=end["at"] if end and not is_full else None)


def encoded_id(event_id: UUID) -> int:
    """The id that a generated event_id is made from: milliseconds in its first 48 bits, and microseconds after the version."""
    return (event_id.int >> 80) * 1000 + (event_id.int >> 64 & 0xFFF)


def find_event(event_id: UUID) -> Row | None:
    """An event_id that the application has supplied says nothing about the id, so only a recent one is found without it."""
    def find(first: int, last: int) -> list[Row]:
        return query(f"SELECT {EVENT_COLUMNS}, headers::text, coalesce(headers ->> 'outbox-original-id', id::text) AS original_id,"
                     f" left(payload::text, {MAX_COMPARED_PAYLOAD}) AS payload FROM outbox.event"
                     " WHERE id BETWEEN %(first)s AND %(last)s AND event_id = %(event_id)s LIMIT 1",
                     first=first, last=last, event_id=event_id)

    number = id_argument("number", encoded_id(event_id))
    found = find(number, number) or find((end_of_search(MAX_ID) or {"id": 0})["id"], MAX_ID)
    return found[0] if found else None


def of_other_tenants(event: Row | None) -> list[Row]:
    """The first few webhooks that leave this event out because of its tenant."""
    if not event or not may_use("webhooks"):
        return []
    return query("""SELECT 'webhook' AS kind, name, count(*) OVER () AS total FROM outbox.webhooks
                     WHERE workspace_id <> coalesce(%(workspace_id)s, '') OR project_id <> coalesce(%(project_id)s, '')
                     ORDER BY name LIMIT 5""", **event)


@blueprint.get("/event")
def event() -> str:
    event_id = as_uuid(request.args["id"]) or abort(400, "An event ID is a UUID, such as 019b2b1c-7a3e-7f41-9d0c-2f6b8a51c3e7.")
    logged = find_event(event_id) if may_use("event") else None
    # A role that may see neither part gets the page that explains the grants.
    traces = may_use("trace_event") or not may_use("event")
    states = paged(TRACE_EVENT, id=event_id) if traces else None
    return render_template("event.html", event_id=event_id, event=logged, changes=changes_in(logged["payload"]) if logged else [],
                           max_payload=MAX_PAYLOAD, searched=SEARCHED_EVENTS, page=states, other_webhooks=of_other_tenants(logged),
                           requests=latest_requests("message_id = %(id)s", id=event_id))


def trace_with_cause(function: str, **values: object) -> list[Row]:
    """The latest events, and before them those that are not settled. While the oldest one waits, the cause can be earlier."""
    for depth in TRACE_DEPTHS:
        rows = query(f"SELECT * FROM outbox.{function}(%(subject)s, %(key)s, now() - %(age)s::interval, {depth})", **values)
        logged = list(dict.fromkeys(row["event_id"] for row in rows if row["state"] != "scheduled"))
        if len(logged) < depth or not any(tone(row["state"]) == "warning" for row in rows if row["event_id"] == logged[0]):
            break
    earlier = set(logged[:-TRACED_EVENTS])
    return [row for row in rows if row["event_id"] not in earlier or tone(row["state"]) in ("warning", "bad")]


@blueprint.get("/trace")
def trace() -> str:
    given = arguments("table", "entity", "key", "period")
    # An OID, unlike a name, needs no privilege on the table's schema.
    tables = {row["name"]: row["oid"]
              for row in query("SELECT target::text AS name, target::oid AS oid FROM outbox.rules ORDER BY 1")}
    page = latest = None
    if given["key"]:
        if not given["entity"] and given["table"] not in tables:
            abort(404, "That table is not tracked. Search by entity type instead.")
        function = "trace_entity" if given["entity"] else "trace_row"
        values = {"subject": given["entity"].strip() or str(tables.get(given["table"])), "age": PERIODS.get(given["period"])}
        # A pasted key often has spaces around it, but those of a text key can be part of it.
        exact, trimmed = given["key"], given["key"].strip()
        rows = [] if exact == trimmed or as_uuid(exact) else trace_with_cause(function, key=exact, **values)
        rows = rows or trace_with_cause(function, key=trimmed, **values)
        page, logged = page_of(rows), [row for row in rows if row["state"] != "scheduled"]
        latest = find_event(logged[-1]["event_id"]) if logged and may_use("event") else None
    return render_template("trace.html", tables=tables, periods=PERIODS, page=page, limit=TRACED_EVENTS, pulls=tracking_pulls(),
                           latest=latest, other_webhooks=of_other_tenants(latest))
