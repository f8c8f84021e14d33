"""Connects as psql does, and turns the server's errors and notices into messages."""

import sys
from argparse import Namespace
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from getpass import getpass

import psycopg
from psycopg import errors
from psycopg.conninfo import make_conninfo
from psycopg.rows import dict_row

from outbox_relay.admin import conninfo
from outbox_relay.admin.session import (FIXED_SETTINGS, PRIVILEGES, VERSIONS, Connection, Row, accept_any_bytes,
                                        has_sql_edition, version_mismatch)
from outbox_relay.cli.exits import Exit, Failure
from outbox_relay.cli.output import warn

NOT_INSTALLED = "This database lacks the extension. Choose another with -d or PGDATABASE, or run CREATE EXTENSION outbox_relay."
UPDATE_SQL_EDITION = "To update the SQL edition, run the output of outbox-relay sql-edition as the role that installed it."


class Server:
    def __init__(self, options: Namespace) -> None:
        flags = {"host": options.host, "port": options.port, "user": options.username}
        self._may_prompt = not options.no_password and sys.stdin and sys.stdin.isatty()
        try:
            self._parameters = {key: value for key, value in flags.items() if value} | conninfo.parse(options.dbname)
        except ValueError as error:
            raise Failure(str(error), code=Exit.USAGE) from None

    def _open(self, dbname: str | None) -> Connection:
        try:
            return psycopg.connect(make_conninfo(**self._parameters), dbname=dbname, client_encoding="UTF8", autocommit=True,
                                   fallback_application_name="outbox-relay", row_factory=dict_row, prepare_threshold=None)
        except (psycopg.Error, UnicodeError) as error:
            attempt = getattr(error, "pgconn", None)
            if attempt and attempt.needs_password and "password" not in self._parameters and self._may_prompt:
                with suppress(EOFError):
                    self._parameters["password"] = getpass()
                    return self._open(dbname)
            raise Failure(*map(str.strip, str(error).splitlines()), code=Exit.NO_CONNECTION) from None

    @contextmanager
    def connect(self, dbname: str | None = None, redact: Callable[[str], str] = str, *,
                accepts_sql_edition: bool = False, accepts_outdated: bool = False) -> Iterator[Connection]:
        with closing(self._open(dbname)) as connection:
            # Whatever the role's default is, a statement must see what has committed while it waited for a lock.
            connection.isolation_level = psycopg.IsolationLevel.READ_COMMITTED
            connection.add_notice_handler(lambda notice: warn(*map(redact, lines_of(notice))))
            try:
                if not accepts_sql_edition and has_sql_edition(connection):
                    raise Failure("this database has the SQL edition, which only captures events",
                                  "Run this command on the second server, which delivers them. Here, status and tail work.")
                if not accepts_outdated and (mismatch := version_mismatch(connection)):
                    raise Failure(*mismatch)
                yield connection
            except psycopg.Error as error:
                raise Failure(*map(redact, explain(connection, error)),
                              code=Exit.NO_CONNECTION if connection.broken else Exit.ERROR) from None
            except UnicodeEncodeError:
                raise Failure("an argument is not valid text in this locale", code=Exit.USAGE) from None


def lines_of(report: errors.Diagnostic) -> list[str]:
    """Leaves out the context, which can quote the arguments of a call."""
    return [line for line in (report.message_primary, report.message_detail, report.message_hint) if line]


def explain(connection: Connection, error: psycopg.Error) -> list[str]:
    lines = lines_of(error.diag) or [line.strip() for line in str(error).splitlines()]
    if isinstance(error, errors.InsufficientPrivilege) and not error.diag.message_hint:
        with suppress(psycopg.Error):
            if has_sql_edition(connection):
                return [*lines, "Choose another role with -U or PGUSER.",
                        "The role that installed the SQL edition can call outbox.grant_access(role, 'operator')."]
        return [*lines, "Choose another role with -U or PGUSER. config and upgrade need a superuser.",
                "For the other commands, a superuser can call outbox.grant_access(role, 'operator')."]
    if isinstance(error, (errors.InvalidSchemaName, errors.UndefinedTable, errors.UndefinedFunction, errors.UndefinedColumn)):
        with suppress(psycopg.Error):
            if has_sql_edition(connection):
                return [lines[0], UPDATE_SQL_EDITION]
            found = query(connection, VERSIONS)
            if not found:
                return [lines[0], NOT_INSTALLED]
            return [lines[0], f"This database has version {found[0]['installed_version']} of the extension. If that is older than "
                              "this command, install the new version on the server, and run outbox-relay upgrade."]
    return lines


@contextmanager
def transaction(connection: Connection) -> Iterator[None]:
    """Print results only after it has ended. A pager would otherwise keep its locks and its snapshot."""
    with connection.transaction():
        connection.execute(FIXED_SETTINGS)
        accept_any_bytes(connection)
        yield


@contextmanager
def limited_lock_waits(connection: Connection, seconds: float) -> Iterator[None]:
    """Use it inside a transaction. While that waits for a lock, other sessions queue behind it."""
    connection.execute(f"SET LOCAL lock_timeout = {round(seconds * 1000)}")
    try:
        yield
    except errors.LockNotAvailable:
        raise Failure(f"another session has held a lock for {seconds:g} s",
                      "Try again when its transaction has ended, or raise --lock-timeout.") from None


def query(connection: Connection, sql: str, /, **values: object) -> list[Row]:
    return connection.execute(sql, values).fetchall()


def may_use(connection: Connection, name: str) -> bool:
    return {"name": name} in query(connection, PRIVILEGES)
