"""The pages on health, destinations, dead letters, jobs and tables. Names can contain any character, so they are arguments."""

import time

from flask import Blueprint, abort, g, render_template
from flask.typing import ResponseReturnValue

from outbox_relay.console import advice, plot as rates
from outbox_relay.console.database import Row
from outbox_relay.console.queries import MAX_PAYLOAD, OF_DESTINATION, PAGE_SIZE, arguments, latest_requests, may_use, paged, query

blueprint = Blueprint("pages", __name__)

MAX_RETRIES_SHOWN = 10
WEBHOOK_RELAY = "outbox.webhooks"

# A webhook reports a loss as a problem until it is resumed. Its count of lost events stays.
# A relay or inbox whose events are parked is still "idle", so its state alone does not show that they fail.
DESTINATIONS = """
    SELECT kind, name, state, detail, backlog, now() - oldest_pending AS waiting, dead, delivered, last_error,
           coalesce(lost, 0) AS lost, coalesce(reports_loss, false) AS reports_loss,
           CASE kind WHEN 'inbox' THEN backlog ELSE coalesce(parked, 0) END AS parked
      FROM (SELECT kind, name, state, detail, backlog, oldest_pending, dead, delivered, last_error
              FROM outbox.destinations WHERE kind <> 'webhook'
            UNION ALL
            SELECT kind, name, state, detail, backlog, oldest_pending, dead, delivered, NULL
              FROM outbox.destinations WHERE kind = 'webhook') AS destinations
      LEFT JOIN (SELECT 'webhook', name, dropped, dropped_at IS NOT NULL, 0 FROM outbox.webhooks
                 UNION ALL
                 SELECT 'relay', relay, sum(discarded)::bigint, false, sum(parked)::bigint FROM outbox.stats() GROUP BY relay
                ) AS more (kind, name, lost, reports_loss, parked) USING (kind, name)"""
# First what loses events, then what delivers nothing, then what delivers only some or late, and then what a user has chosen or
# has yet to clean up. Late is what outbox.problems() calls late.
WORST_FIRST = """
    ORDER BY reports_loss DESC,
             CASE WHEN state NOT IN ('paused', 'active', 'idle', 'relaying', 'throttled', 'unused') THEN 1
                  WHEN state <> 'paused' AND (parked > 0 OR waiting > '5 minutes') THEN 2
                  WHEN state = 'paused' OR dead > 0 OR lost > 0 THEN 3 ELSE 4 END,
             state = 'disabled' DESC, backlog DESC NULLS LAST, dead DESC, kind, name"""
PROBLEMS = "SELECT *, max(severity) OVER () AS worst FROM outbox.problems() ORDER BY severity DESC, problem, relay, lane"


def add_last_errors(rows: list[Row]) -> list[Row]:
    """That of a webhook is by far the slowest column, so it is not part of the query that sorts all destinations."""
    errors = {row["name"]: row for row in query("SELECT name, last_error FROM outbox.webhooks WHERE name = ANY (%(names)s)",
                                                names=[row["name"] for row in rows if row["kind"] == "webhook"])}
    return [row | errors.get(row["name"], {}) if row["kind"] == "webhook" else row for row in rows]


@blueprint.get("/")
def overview() -> str:
    # outbox.health() is the worst severity, and calling it too would do the work twice.
    problems = paged(PROBLEMS)
    if not problems.rows and problems.number > 1:
        abort(404, "There are fewer problems now.")
    status = problems.rows[0]["worst"] if problems.rows else "ok"
    # The relay for webhooks also counts what they have lost, so the two must not be added.
    worst = query(f"""
        SELECT *, count(*) OVER () AS total, sum(backlog) OVER () AS total_backlog, sum(dead) OVER () AS total_dead,
               max(waiting) OVER () AS longest_wait,
               coalesce(sum(lost) FILTER (WHERE kind = 'relay' AND name <> %(relay)s) OVER (), 0)
               + greatest(sum(lost) FILTER (WHERE kind = 'webhook') OVER (),
                          sum(lost) FILTER (WHERE kind = 'relay' AND name = %(relay)s) OVER (), 0) AS total_lost
          FROM ({DESTINATIONS}) AS d {WORST_FIRST} LIMIT 8""", relay=WEBHOOK_RELAY)
    totals = worst[0] if worst else {"total": 0, "total_backlog": 0, "total_dead": 0, "longest_wait": None, "total_lost": 0}
    return render_template("overview.html", status=status, page=problems, problems=[advice.explain(row) for row in problems.rows],
                           totals=totals, destinations=add_last_errors(worst))


@blueprint.get("/plot")
def plot() -> ResponseReturnValue:
    given = arguments("kind", "name")
    delivered = query(f"SELECT coalesce(sum(delivered), 0) AS total FROM outbox.destinations WHERE {OF_DESTINATION}", **given)
    samples = g.history.add((given["kind"], given["name"]), rates.Sample(time.monotonic(), int(delivered[0]["total"])))
    return render_template("plot.html", plot=rates.draw(samples), window=rates.WINDOW), {"Refresh": str(rates.INTERVAL)}


@blueprint.get("/destinations")
def destinations() -> str:
    page = paged(f"SELECT * FROM ({DESTINATIONS}) AS d"
                 f" WHERE %(kind)s IN ('', kind) AND strpos(lower(name), lower(%(search)s)) > 0 {WORST_FIRST}",
                 **arguments("kind", "search"))
    return render_template("destinations.html", page=page, destinations=add_last_errors(page.rows))


@blueprint.get("/destination")
def destination() -> str:
    given = arguments("kind", "name")
    found = query(f"{DESTINATIONS} WHERE kind = %(kind)s AND name = %(name)s", **given)
    if not found:
        abort(404, "There is no such destination. It may have been dropped.")
    is_webhook = given["kind"] == "webhook"
    # outbox.problems() names only one webhook per problem, so a webhook's page goes by its state.
    problems = [row for row in map(advice.explain, [] if is_webhook else query(PROBLEMS))
                if (row["kind"], row["name"]) == (given["kind"], given["name"])]
    retries = query(f"SELECT * FROM outbox.retries WHERE {OF_DESTINATION} ORDER BY error IS NULL, attempts DESC, event_id"
                    f" LIMIT {MAX_RETRIES_SHOWN}", **given) if may_use("retries") else []
    stalled_relay = query("SELECT 'relay' AS kind, relay AS name, state FROM outbox.stats() WHERE relay = %(relay)s"
                          " AND state NOT IN ('idle', 'relaying')", relay=WEBHOOK_RELAY) if is_webhook else []
    return render_template("destination.html", destination=add_last_errors(found)[0], problems=problems, retries=retries,
                           requests=latest_requests("name = %(name)s", **given) if is_webhook else [],
                           stalled_relay=stalled_relay, webhook_advice=advice.for_webhook(found[0]) if is_webhook else None)


@blueprint.get("/tables")
def tables() -> str:
    return render_template("tables.html", page=paged("""
        SELECT target::text, enabled, rule::text, coalesce(rule ->> 'entity', relname) AS entity
          FROM outbox.rules JOIN pg_class AS c ON c.oid = target
         WHERE strpos(lower(target::text), lower(%(search)s)) > 0 ORDER BY 1, trigger_name""", **arguments("search")))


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
    return render_template("dead_letter.html", letters=letters)
