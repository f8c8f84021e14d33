"""The connection that a server's one-off statements share. Starting a backend costs many times more than most of them."""

import re
import select
import threading
from contextlib import contextmanager

PLAIN_STATEMENT = re.compile(r"\s*(SELECT|INSERT|UPDATE|DELETE|TABLE|WITH|CALL)\b[^;]*;?\s*", re.IGNORECASE)
SESSION_STATE = re.compile(r"set_config|_setting|advisory|pg_stat|pg_backend|pg_terminate|pg_reload|capture_off", re.IGNORECASE)


def is_plain(sql):
    """Whether this is one query that names no state of its session. A test whose functions keep such state must connect()."""
    return isinstance(sql, str) and bool(PLAIN_STATEMENT.fullmatch(sql)) and not SESSION_STATE.search(sql)


def is_closed(connection):
    """An idle connection is readable when the server has closed it."""
    return connection.closed or bool(select.select([connection], [], [], 0)[0])


class KeptConnection:
    def __init__(self, connect):
        self._connect = connect
        self._connection = None
        self._lock = threading.Lock()

    @contextmanager
    def borrow(self):
        connection = self._exchange(None)       # so that no other thread uses it meanwhile
        if connection is not None and is_closed(connection):
            connection.close()
        if connection is None or connection.closed:
            connection = self._connect()
        try:
            yield connection
        finally:
            self._replace(connection)

    def close(self):
        self._replace(None)

    def _replace(self, connection):
        if previous := self._exchange(connection):
            previous.close()

    def _exchange(self, connection):
        with self._lock:
            previous, self._connection = self._connection, connection
        return previous
