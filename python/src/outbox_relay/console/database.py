"""Connections to the one database that the command line or the environment names."""

import logging
from dataclasses import dataclass, field

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.rows import dict_row

from outbox_relay.admin import conninfo
from outbox_relay.admin.session import FIXED_SETTINGS, Connection, accept_any_bytes

log = logging.getLogger(__name__)

STATEMENT_TIMEOUT = "10s"
PREPARE_TRANSACTION = f"SET LOCAL statement_timeout = '{STATEMENT_TIMEOUT}'; {FIXED_SETTINGS}"


class Refused(Exception):
    """The credentials are not accepted. The message is fit for someone who has not logged in."""


class Unreachable(Exception):
    """The server accepts no connections, whatever the credentials."""


@dataclass(frozen=True)
class Credentials:
    role: str
    password: str = field(repr=False)


def prepare_transaction(connection: Connection) -> None:
    connection.execute(PREPARE_TRANSACTION)
    accept_any_bytes(connection)


class Database:
    def __init__(self, target: str) -> None:
        given, inherited = conninfo.parse(target), conninfo.defaults()
        if given.keys() & {"user", "password"}:
            raise ValueError("remove the user and password from the connection string; each user logs in with a role")
        # A service in the string would take precedence over PGDATABASE.
        self.name = given.get("dbname", "" if "service" in given else inherited.get("dbname", ""))
        # libpq would default to the name of the role, and so let the login form choose the database.
        if not self.name:
            raise ValueError("name the database in PGDATABASE, or in the connection string, as in 'host=localhost dbname=app'")
        defaults = {"connect_timeout": inherited.get("connect_timeout", "5"), "fallback_application_name": "outbox-relay console"}
        self._conninfo = make_conninfo(**{**defaults, **given, "dbname": self.name, "client_encoding": "UTF8"})

    def is_reachable(self) -> bool:
        return psycopg.pq.PGconn.ping(self._conninfo.encode()) == psycopg.pq.Ping.OK

    def connect(self, credentials: Credentials, *, read_only: bool) -> Connection:
        """Returns a connection in a transaction. Raises Refused or Unreachable."""
        # For an empty value, or one that a NUL cuts off, libpq would use this process's own: PGPASSWORD, .pgpass or its user.
        if any(not value or "\0" in value for value in (credentials.role, credentials.password)):
            raise Refused("Enter a role and its password.")
        try:
            connection = psycopg.connect(self._conninfo, user=credentials.role, password=credentials.password,
                                         row_factory=dict_row, prepare_threshold=None)
        except psycopg.OperationalError as error:
            log.warning("Could not connect: %r", str(error))
            is_full = any(text in str(error) for text in ("too many", "connection slots"))     # libpq gives no SQLSTATE
            if is_full or not self.is_reachable():
                raise Unreachable("The database server does not accept connections. The console's log says why.") from None
            raise Refused("PostgreSQL refused the login. Check the role and password; the console's log has the reason.") from None
        try:
            if not connection.pgconn.used_password:
                raise Refused("PostgreSQL did not ask for a password, so the console cannot tell who you are. Give its"
                              " connections a password method in pg_hba.conf, such as scram-sha-256, instead of trust or peer.")
            connection.read_only = read_only
            if read_only:       # a form's seal must come from the state that its page shows
                connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            prepare_transaction(connection)
        except BaseException:
            connection.close()
            raise
        return connection
