"""Which workers a commit wakes. The poll is at its longest, so that it makes up for no lost wake-up."""

import pytest

from harness import handlers
from harness.waiting import wait_blocked

LONGEST_POLL = {"outbox_relay__poll_interval_min": "1min", "outbox_relay__poll_interval_max": "10min"}


@pytest.fixture
def pg(start_installed):
    server = start_installed(max_worker_processes=16, **LONGEST_POLL)
    server.execute("SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    return server


@pytest.mark.extended
@pytest.mark.deadline
def test_a_keeper_that_waits_for_a_lock_misses_no_new_relay(pg):
    with pg.connect(autocommit=False) as session:
        handlers.create_relay(session)
        handlers.emit(session, 1)
        session.execute("LOCK outbox.scheduled_event")      # the keeper reads it after the relays
        pg.execute("SELECT pg_reload_conf()")
        wait_blocked(pg, by=session.info.backend_pid)
    handlers.wait_calls(pg, 1, timeout=7)       # its next regular look comes after 10 s
