"""Scheduling, replacing and cancelling under crashes, a failover and a clock that jumps."""

import random
import threading
import time
from contextlib import suppress

import psycopg
import pytest

from harness import schedules, seeds
from harness.clock import Clock
from harness.waiting import wait_until

OUTCOME = """
    SELECT count(*), count(*) FILTER (WHERE is_withdrawn), count(*) FILTER (WHERE NOT is_withdrawn AND events IS NULL),
           count(*) FILTER (WHERE events > 1), count(*) FILTER (WHERE released < due),
           count(*) FILTER (WHERE is_withdrawn IS NOT FALSE AND events > 0)
      FROM call FULL JOIN (SELECT payload::text::bigint AS id, count(*) AS events, min(created_at) AS released
                             FROM outbox.event GROUP BY 1) AS e USING (id)"""


def act(servers, chance, stop):
    while not stop.wait(0.05):
        with suppress(psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction), servers[0].connect() as session:
            while not stop.is_set():
                schedules.transaction(session, chance)


@pytest.mark.parametrize("crashes", [2, pytest.param(30, marks=pytest.mark.long)])
def test_each_surviving_event_is_released_once_and_none_early(brokerless, make_server, note, crashes):
    servers, stop, standby = [brokerless], threading.Event(), make_server()
    brokerless.execute(schedules.SCHEMA)
    standby.base_backup(brokerless)
    standby.start_standby(brokerless)
    threads = [threading.Thread(target=act, args=(servers, random.Random(seeds.chosen() + n), stop)) for n in range(4)]
    for thread in threads:
        thread.start()
    try:
        for _ in range(crashes):
            time.sleep(2)
            brokerless.restart("immediate")
        wait_until(lambda: standby.value("SELECT count(*) > 100 FROM call"))
        brokerless.crash()
        standby.execute("SELECT pg_promote()")
        servers[0] = standby
        time.sleep(2)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    wait_until(lambda: not standby.execute("TABLE outbox.scheduled"))
    calls, withdrawn, *faults = standby.execute(OUTCOME)[0]
    note("{} scheduled, {} replaced or cancelled in time; {} lost, {} repeated, {} early, {} released although withdrawn".format(
        calls, withdrawn, *faults))
    assert 0 < withdrawn < calls and faults == [0, 0, 0, 0]


@pytest.fixture
def set_clock(brokerless):
    """A function that sets the server's clock to so many seconds from the real time."""
    clock = Clock(brokerless)
    brokerless.restart()
    return clock.set


def test_a_clock_that_jumps_loses_no_event(brokerless, set_clock):
    def schedule(key, delay):
        brokerless.execute("SELECT outbox.schedule(%s, due, %s, to_jsonb(due)) FROM (SELECT now() + %s::interval) AS d (due)",
                           (key, key, delay))

    def wait_released(*keys):
        on_time = "SELECT event_type FROM outbox.event WHERE created_at >= (payload #>> '{}')::timestamptz ORDER BY id"
        wait_until(lambda: tuple(key for key, in brokerless.execute(on_time)) == keys)

    schedule("later", "30 min")
    schedule("first", "0")
    wait_released("first")
    set_clock(-3600)
    schedule("behind", "1 s")
    wait_released("first", "behind")
    set_clock(3600)
    wait_released("first", "behind", "later")
