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


def wait_blocked(pg, pid=None):
    """Returns once that server process, or any without a pid, waits for a lock."""
    wait_until(lambda: pg.execute("SELECT 1 FROM pg_locks WHERE NOT granted AND pid = coalesce(%s, pid)", (pid,)),
               what=f"{pid or 'a process'} waits for a lock")
