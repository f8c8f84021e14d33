"""`outbox-relay pause`, `resume` and `resend`. Each changes all of the selected destinations, or none.

A destination that is given by its name always gets the call. One that only a pattern or a state selects gets it if it needs it.
A needless call is not harmless: it would replace the reason of a pause, or acknowledge a loss of events.
"""

from argparse import Namespace

from outbox_relay.admin.calls import PAUSE, RESEND, RESUME, like_pattern
from outbox_relay.admin.session import Connection, Row
from outbox_relay.cli.database import Server, may_use, query, transaction
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import print_rows, warn

CALLS = {"pause": (PAUSE, "paused"), "resume": (RESUME, "resumed"), "resend": (RESEND, "resent")}
LEFT_PAUSED = "left paused"
# The order keeps two commands from locking each other out.
MATCHING = """
    SELECT kind, name, state, dead, ARRAY(SELECT p FROM unnest(%(patterns)s::text[]) AS p WHERE name LIKE p) AS patterns
      FROM outbox.destinations WHERE kind = coalesce(%(kind)s, kind) AND name LIKE ANY (%(patterns)s::text[]) ORDER BY kind, name"""
# What only a restore has paused, by the object that tells. The first needs a superuser, and the second knows only webhooks.
RESTORED = {"destination_state": "SELECT kind, name FROM outbox.destination_state WHERE restored AND NOT paused",
            "destination_status": "SELECT kind, name FROM outbox.destination_status() WHERE problem = 'webhooks restored'"}


def select(connection: Connection, options: Namespace) -> list[Row]:
    rows = query(connection, MATCHING, kind=options.kind, patterns=[like_pattern(text) for text in options.patterns or ["*"]])
    for text in options.patterns:
        pattern = like_pattern(text)
        kinds = [row["kind"] for row in rows if pattern in row["patterns"]]
        if not kinds:
            raise Failure(f'no {options.kind or "destination"} matches "{text}"',
                          "Nothing was changed. outbox-relay status lists the names.")
        if len(kinds) > 1 and "*" not in text:
            raise Failure(f'several destinations have the name "{text}"', f"Add --kind with one of: {', '.join(kinds)}.")
    return [row for row in rows if not options.state or row["state"] in options.state]


def needs_call(row: Row, options: Namespace) -> bool:
    if options.command == "pause":
        return bool(row["state"] != "paused" and row["name"] != "outbox.webhooks")      # that relay feeds every webhook
    if options.command == "resume":
        return row["state"] in ("paused", "disabled", "failing")
    return row["kind"] != "pull" and bool(row["dead"])


def manual_pauses(connection: Connection, rows: list[Row]) -> set[tuple[str, str]]:
    """A pause whose cause this role cannot see counts as manual."""
    restored: list[Row] = next((query(connection, sql) for name, sql in RESTORED.items() if may_use(connection, name)), [])
    return {(row["kind"], row["name"]) for row in rows if row["state"] == "paused"} - {(r["kind"], r["name"]) for r in restored}


def call(connection: Connection, destination: Row, options: Namespace) -> Row:
    function, action = CALLS[options.command]
    (row,) = query(connection, f"SELECT outbox.{function} AS events", **destination, reason=options.reason, event_id=None)
    return {"action": action} | (row if options.command == "resend" else {})


def repair(connection: Connection, options: Namespace) -> list[Row]:
    rows = [row for row in select(connection, options) if row["name"] in options.patterns or needs_call(row, options)]
    kept = set()
    if options.command == "resume" and not options.include_manual:
        kept = manual_pauses(connection, [row for row in rows if row["name"] not in options.patterns])
    return [{"kind": row["kind"], "name": row["name"]}
            | ({"action": LEFT_PAUSED} if (row["kind"], row["name"]) in kept else call(connection, row, options)) for row in rows]


def run(options: Namespace) -> Exit:
    if not options.patterns and not options.state:
        raise Failure("give a name, a pattern or --state", "The pattern '*' selects all destinations.", code=Exit.USAGE)
    with Server(options).connect() as connection, transaction(connection):
        results = repair(connection, options)
    print_rows(results, options.json)
    actions = {result["action"] for result in results}
    if not actions:
        warn(f"there is nothing to {options.command}")
    if LEFT_PAUSED in actions:
        warn("destinations that may have been paused on purpose stay paused", "Name them, or add --include-manual.")
    return Exit.ERROR if actions == {LEFT_PAUSED} else Exit.OK
