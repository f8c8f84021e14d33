"""`outbox-relay trace`."""

from argparse import Namespace
from uuid import UUID

from outbox_relay.admin.calls import TRACE_ENTITY, TRACE_EVENT, TRACE_ROW
from outbox_relay.cli.database import Server, query, transaction
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import print_rows

# The cast needs USAGE on the table's schema, which an operator may lack.
TABLE = """
    SELECT coalesce((SELECT c.oid FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace
                      WHERE ARRAY[nspname, relname] = pg_catalog.parse_ident(%(table)s::text)::name[]),
                    %(table)s::text::pg_catalog.regclass::pg_catalog.oid) AS oid"""


def event_id(text: str) -> UUID:
    try:
        return UUID(text.strip())
    except ValueError:
        raise Failure(f'invalid event ID "{text}"', "Give a UUID, or a key with --table or --entity.", code=Exit.USAGE) from None


def run(options: Namespace) -> Exit:
    sql = TRACE_ROW if options.table else TRACE_ENTITY if options.entity else TRACE_EVENT
    event = event_id(options.key) if sql == TRACE_EVENT else None
    with Server(options).connect() as connection:
        # Outside the transaction, the user's search_path applies to the name.
        (table,) = query(connection, TABLE, table=options.table)
        with transaction(connection):
            rows = query(connection, sql, id=event, oid=table["oid"], entity=options.entity, key=options.key, age=None)
    print_rows(rows, options.json)
    if not rows or event and all(row["kind"] is None for row in rows):
        raise Failure("no destination knows such an event", "A key must match exactly. Old events may have left the log.")
    return Exit.OK
