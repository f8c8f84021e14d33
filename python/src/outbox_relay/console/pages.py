"""The pages on health, destinations, consumers, dead letters and tables. Names can contain any character, so they are arguments."""

import re

from flask import Blueprint, abort, render_template, request
from flask.typing import ResponseReturnValue

from outbox_relay.admin import advice
from outbox_relay.admin.destinations import DESTINATIONS, PROBLEMS, WORST_FIRST, with_status
from outbox_relay.console import plot as charts
from outbox_relay.console.destinations import OWN_TABLES, WEBHOOK_RELAY, all_pulls, tracking_pulls, with_details
from outbox_relay.console.queries import MAX_PAYLOAD, OF_DESTINATION, PAGE_SIZE, arguments, latest_requests, may_use, paged, query

blueprint = Blueprint("pages", __name__)

RETRIES_PER_PAGE = 10
ALL_PROBLEMS = "SELECT *, relay AS name FROM outbox.problems() ORDER BY severity DESC, problem, lane"
MATCHES_SEARCH = "strpos(lower(concat_ws(' ', name, host, workspace_id, project_id)), lower(%(search)s)) > 0"


@blueprint.get("/")
def overview() -> str:
    # outbox.health() is the worst severity, and calling it too would do the work twice.
    problems = paged(with_status(PROBLEMS))
    if not problems.rows and problems.number > 1:
        abort(404, "There are fewer problems now.")
    status = problems.rows[0]["worst"] if problems.rows else "ok"
    # The relay for webhooks also counts what they have lost, so the two must not be added.
    worst = query(with_status(f"""
        SELECT *, count(*) OVER () AS total, sum(backlog) OVER () AS total_backlog, sum(dead) OVER () AS total_dead,
               max(waiting) OVER () AS longest_wait, bool_or(reports_loss) OVER () AS any_loss,
               coalesce(sum(lost) FILTER (WHERE kind = 'relay' AND name <> %(relay)s) OVER (), 0)
               + greatest(sum(lost) FILTER (WHERE kind = 'webhook') OVER (),
                          sum(lost) FILTER (WHERE kind = 'relay' AND name = %(relay)s) OVER (), 0) AS total_lost
          FROM ({DESTINATIONS}) AS d {WORST_FIRST} LIMIT 8"""), relay=WEBHOOK_RELAY)
    totals = worst[0] if worst else {"total": 0, "total_backlog": 0, "total_dead": 0, "longest_wait": None, "total_lost": 0}
    explained = [advice.explain(row) for row in with_details(problems.rows)]
    return render_template("overview.html", status=status, page=problems, problems=explained,
                           totals=totals, destinations=with_details(worst))


@blueprint.get("/plot")
def plot() -> ResponseReturnValue:
    rows = query("SELECT * FROM outbox.history(nullif(%(kind)s, ''), nullif(%(name)s, ''))", **arguments("kind", "name"))
    now = query("SELECT clock_timestamp() AS now")[0]["now"]
    periods = {name: charts.draw(rows, now, *steps) for name, steps in charts.PERIODS.items()}
    return render_template("plot.html", periods=periods), {"Refresh": str(charts.INTERVAL)}


@blueprint.get("/destinations")
def destinations() -> str:
    search = request.args.get("search", "").strip()
    pasted_url = re.match(r"https?://([^/?#]*)", search, re.IGNORECASE)
    page = paged(with_status(f"SELECT * FROM ({DESTINATIONS}) AS d"
                             f" WHERE %(kind)s IN ('', kind) AND {MATCHES_SEARCH} {WORST_FIRST}"),
                 kind=request.args.get("kind", ""), search=pasted_url[1] if pasted_url else search)
    return render_template("destinations.html", page=page, destinations=with_details(page.rows))


@blueprint.get("/destination")
def destination() -> str:
    given = arguments("kind", "name")
    found = query(with_status(f"{DESTINATIONS} WHERE kind = %(kind)s AND name = %(name)s"), **given)
    if not found:
        abort(404, "There is no such destination. It may have been dropped.")
    is_webhook = given["kind"] == "webhook"
    # outbox.problems() names only one webhook per problem, so a webhook's page goes by its state.
    problems = [row for row in map(advice.explain, [] if is_webhook else query(ALL_PROBLEMS))
                if (row["kind"], row["name"]) == (given["kind"], given["name"])]
    retries = paged("SELECT *, next_attempt_at < now() AS is_due, count(*) OVER () AS total FROM outbox.retries"
                    f" WHERE {OF_DESTINATION} ORDER BY error IS NULL, attempts DESC, event_id",
                    RETRIES_PER_PAGE, **given) if may_use("retries") else None
    stalled_relay = query("SELECT 'relay' AS kind, relay AS name, state FROM outbox.stats() WHERE relay = %(relay)s"
                          " AND state NOT IN ('idle', 'relaying')", relay=WEBHOOK_RELAY) if is_webhook else []
    # On a second server, the form says that a backfill starts at the source.
    offers_backfill = (given["kind"] in ("relay", "webhook") and may_use("backfill")
                       and (query(f"SELECT 1 {OWN_TABLES} LIMIT 1") or tracking_pulls()))
    return render_template("destination.html", destination=with_details(found)[0], problems=problems, page=retries,
                           requests=latest_requests("name = %(name)s", **given) if is_webhook else [],
                           offers_backfill=offers_backfill, stalled_relay=stalled_relay,
                           pull=all_pulls().get(given["name"]) if given["kind"] == "pull" else None,
                           webhook_advice=advice.for_webhook(found[0]) if is_webhook else None)


@blueprint.get("/consumers")
def consumers() -> str:
    return render_template("consumers.html", page=paged(with_status(f"""
        SELECT d.*, lanes FROM ({DESTINATIONS}) AS d
          JOIN (SELECT relay AS name, count(*) AS lanes FROM outbox.stats() GROUP BY relay) AS s USING (name)
         WHERE kind = 'relay' AND consumer IS NOT NULL {WORST_FIRST}""")))


@blueprint.get("/tables")
def tables() -> str:
    return render_template("tables.html", pulls=tracking_pulls(), page=paged("""
        SELECT target::text, enabled, rule::text, coalesce(rule ->> 'entity', relname) AS entity
          FROM outbox.rules JOIN pg_class AS c ON c.oid = target
         WHERE strpos(lower(target::text), lower(%(search)s)) > 0 ORDER BY 1, trigger_name""", **arguments("search")))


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
