"""Direct use of psycopg 2 or 3, for what Django's connection does not offer."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.postgresql.psycopg_any import is_psycopg3

# libpq's PGTransactionStatusType, which both drivers report.
IDLE = 0
IN_TRANSACTION = 2

# In autocommit mode, psycopg 3 sends executemany() as one pipeline, and thus as one transaction.
EXECUTEMANY_COMMITS_EACH_ROW = not is_psycopg3


def transaction_status(connection: BaseDatabaseWrapper) -> int | None:
    return None if connection.connection is None else int(connection.connection.info.transaction_status)


def in_pipeline(connection: BaseDatabaseWrapper) -> bool:
    """Whether the application has entered psycopg 3's pipeline mode, in which run() does not work."""
    return bool(is_psycopg3 and connection.connection.pgconn.pipeline_status)


def run(connection: BaseDatabaseWrapper, sql: str, params: Sequence[object] | None = None) -> list[Any]:
    """Runs SQL past Django's execute wrappers and query log, so assertNumQueries() does not count it.

    Parameters are always bound in the client, because SET and multiple statements accept no others.
    """
    raw = connection.connection
    with connection.wrap_database_errors, connection.Database.ClientCursor(raw) if is_psycopg3 else raw.cursor() as cursor:
        cursor.execute(sql, params)
        return list(cursor) if cursor.description else []


def text_of(connection: BaseDatabaseWrapper, query: Any) -> str:
    """Both drivers also accept bytes and the objects of their module `sql`."""
    if isinstance(query, bytes):
        return query.decode(errors="replace")
    return str(query.as_string(connection.connection) if hasattr(query, "as_string") else query)


@contextmanager
def forwarding_notices(connection: BaseDatabaseWrapper, receive: Callable[[str], None]) -> Iterator[None]:
    """Passes on the server's warnings and notices as they arrive, in the format of psql."""
    def handle(notice: Any) -> None:
        fields = [(notice.severity, notice.message_primary), ("DETAIL", notice.message_detail), ("HINT", notice.message_hint)]
        receive("".join(f"{label}:  {text}\n" for label, text in fields if text))

    raw = connection.connection
    if is_psycopg3:
        raw.add_notice_handler(handle)
    else:
        kept, raw.notices = raw.notices, SimpleNamespace(append=receive)
    try:
        yield
    finally:
        if is_psycopg3:
            raw.remove_notice_handler(handle)
        else:
            raw.notices = kept
