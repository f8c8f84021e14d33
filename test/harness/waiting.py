"""Bounded waiting."""

import time
from contextlib import contextmanager
from contextvars import ContextVar

# The connections that the polls of the current wait share, by address; None outside a wait. Opening a connection costs
# many times as much as the query of a poll.
poll_connections = ContextVar("poll_connections", default=None)


@contextmanager
def _sharing_connections():
    token = poll_connections.set({})
    try:
        yield
    finally:
        for connection in poll_connections.get().values():
            connection.close()
        poll_connections.reset(token)


@_sharing_connections()
def wait_until(condition, timeout=30.0, what=None, interval=0.05):
    """Calls condition until it is true and returns what it gave; AssertionError after timeout seconds."""
    began = time.monotonic()
    deadline = began + timeout
    while True:
        result = condition()
        if result:
            return result
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {timeout:g} s: {what or condition}")
        time.sleep(interval * min(1 + time.monotonic() - began, 5))      # a long wait polls less often


def is_blocked(pg, pid=None, by=None):
    """Whether the server process `pid` waits for a lock because of the process `by`. None stands for any process."""
    return pg.value("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND pid = coalesce(%(pid)s, pid)"
                    " AND (%(by)s::int IS NULL OR %(by)s = ANY (pg_blocking_pids(pid)))", {"pid": pid, "by": by})


def wait_blocked(pg, pid=None, by=None, **options):
    """Returns once is_blocked() is true. The options are those of wait_until()."""
    wait_until(lambda: is_blocked(pg, pid, by), what=f"{pid or 'a process'} is blocked by {by or 'another'}", **options)
