"""The settings and privileges of a database session."""

from typing import Any

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import Loader

Row = dict[str, Any]
Connection = psycopg.Connection[Row]

# Local to the transaction, so that a connection pooler passes nothing on. Compiling would take longer than these queries do.
FIXED_SETTINGS = """
    SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off;
    SET LOCAL timezone = 'UTC'; SET LOCAL datestyle = 'ISO'; SET LOCAL intervalstyle = 'postgres'"""

# It reads the catalogs, because looking up a name would fail without USAGE on the schema.
PRIVILEGES = """
    SELECT proname AS name FROM pg_proc
     WHERE pronamespace = to_regnamespace('outbox') AND has_function_privilege(oid, 'EXECUTE')
    UNION ALL
    SELECT relname FROM pg_class
     WHERE relnamespace = to_regnamespace('outbox') AND relkind IN ('p', 'v') AND has_table_privilege(oid, 'SELECT')"""
SQL_EDITION = """
    SELECT FROM pg_catalog.pg_class WHERE relnamespace = pg_catalog.to_regnamespace('outbox') AND relname = 'sql_edition_event'"""

VERSIONS = """
    SELECT installed_version, default_version FROM pg_catalog.pg_available_extensions
     WHERE name = 'outbox_relay' AND installed_version IS NOT NULL"""


def has_sql_edition(connection: Connection) -> bool:
    return connection.execute(SQL_EDITION).rowcount > 0


def version_number(version: str) -> list[int]:
    return [int(part) for part in version.split(".") if part.isdecimal()]


def version_mismatch(connection: Connection) -> tuple[str, str] | None:
    """Returns the problem and its remedy. Ask first: a query on another catalog may fail before the server can refuse it."""
    found = connection.execute(VERSIONS).fetchone()
    if not found or found["installed_version"] == found["default_version"]:
        return None
    installed, available = found["installed_version"], found["default_version"]
    return (f"this database has version {installed} of the extension, but the server has {available}",
            "Run outbox-relay upgrade, or ALTER EXTENSION outbox_relay UPDATE, as a superuser."
            if version_number(installed) < version_number(available)
            else f"Install version {installed} on the server, and restart it. There is no downgrade.")


class LenientText(Loader):
    def load(self, data: Buffer) -> str:
        return bytes(data).decode(errors="replace")


def accept_any_bytes(connection: Connection) -> None:
    """A SQL_ASCII database can hold text that is not UTF-8, and one such value would fail a whole query."""
    if connection.info.parameter_status("server_encoding") != "SQL_ASCII":
        return
    connection.execute("SET LOCAL client_encoding = 'SQL_ASCII'")
    for text_type in ("text", "name"):
        connection.adapters.register_loader(text_type, LenientText)
