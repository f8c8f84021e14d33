"""`outbox-relay trace`."""

from argparse import Namespace
from uuid import UUID

from psycopg import errors

from outbox_relay.admin import pulls
from outbox_relay.admin.calls import TRACE_ENTITY, TRACE_EVENT, TRACE_ROW
from outbox_relay.admin.session import Connection, Row
from outbox_relay.cli.database import Server, may_use, query, transaction
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import print_rows

# The cast needs USAGE on the table's schema, which an operator may lack.
TABLE = """
    SELECT coalesce((SELECT c.oid FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
                      WHERE ARRAY[nspname, relname] = pg_catalog.parse_ident(%(table)s::text)::name[]),
                    %(table)s::text::pg_catalog.regclass::pg_catalog.oid) AS oid"""
# The server keeps only the latest requests of a webhook, and the first 256 bytes of each response.
RESPONSES = """
    SELECT DISTINCT ON (name, message_id) name, message_id, nullif(response, '') AS response FROM outbox.webhook_attempts
     WHERE message_id = ANY (%(ids)s::uuid[]) ORDER BY name, message_id, finished_at DESC"""


def event_id(text: str) -> UUID:
    try:
        return UUID(text.strip())
    except ValueError:
        raise Failure(f'invalid event ID "{text}"', "Give a UUID, or a key with --table or --entity.", code=Exit.USAGE) from None


def with_responses(connection: Connection, rows: list[Row], event: UUID | None) -> list[Row]:
    """Adds each webhook's latest response to the event. The rows of a single event lack its ID."""
    ids = [row.get("event_id", event) for row in rows]
    attempts = query(connection, RESPONSES, ids=list(set(ids))) if may_use(connection, "webhook_attempts") else []
    responses = {("webhook", row["name"], row["message_id"]): row["response"] for row in attempts}
    return [row | {"response": responses.get((row["kind"], row["name"], message_id))} for row, message_id in zip(rows, ids)]


def refer_to_source(connection: Connection, table: str) -> None:
    """Raises a Failure if this database has pulls, because their tables are then the likely reason why one is unknown here."""
    with transaction(connection):
        pulled = pulls.read(connection) if may_use(connection, "pull_stats") else {}
    if pulled:
        raise Failure(f'table "{table}" is not tracked in this database',
                      *(f"The tables of the pull {name} are at the source ({pull['location']})." for name, pull in pulled.items()),
                      "To trace a pulled row, use --entity with its entity type, which by default is the table's name.")


def run(options: Namespace) -> Exit:
    sql = TRACE_ROW if options.table else TRACE_ENTITY if options.entity else TRACE_EVENT
    event = event_id(options.key) if sql == TRACE_EVENT else None
    with Server(options).connect() as connection:
        try:
            # Outside the transaction, the user's search_path applies to the name.
            (table,) = query(connection, TABLE, table=options.table)
            with transaction(connection):
                rows = query(connection, sql, id=event, oid=table["oid"], entity=options.entity, key=options.key, age=None)
                rows = with_responses(connection, rows, event)
        except (errors.UndefinedTable, errors.InvalidSchemaName, errors.UndefinedObject):
            if options.table:
                refer_to_source(connection, options.table)
            raise
    print_rows(rows, options.json)
    if not rows or event and all(row["kind"] is None for row in rows):
        raise Failure("no destination knows such an event", "A key must match exactly. Old events may have left the log.")
    return Exit.OK
