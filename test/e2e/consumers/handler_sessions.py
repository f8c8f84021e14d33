"""What one call of a handler leaves behind does not reach the next."""

import pytest

from harness import handlers
from harness.waiting import wait_until

ADVISORY = "SELECT objsubid FROM pg_locks WHERE locktype = 'advisory' AND pid = (SELECT pid FROM outbox.stats())"
LANE_LOCK = (0x0B02,)


@pytest.fixture
def pg(brokerless):
    brokerless.execute(handlers.SCHEMA + """
        GRANT EXECUTE ON FUNCTION outbox.capture_off TO app;
        CREATE TABLE app.t (id serial PRIMARY KEY); ALTER TABLE app.t OWNER TO app; SELECT outbox.track('app.t')""")
    return brokerless


def test_a_loop_through_uncaptured_changes_is_cut(pg):
    handlers.trap(pg, "", "SELECT outbox.capture_off(); INSERT INTO t DEFAULT VALUES")
    handlers.create_relay(pg)
    pg.execute("SELECT outbox.emit('start', '{}')")
    wait_until(lambda: pg.value("SELECT dead FROM outbox.stats()") == 1, 10, "the loop is cut")
    assert pg.value("SELECT array_agg((headers ->> 'outbox-depth')::int ORDER BY id) FROM outbox.event"
                    " WHERE event_type = 'outbox.uncaptured'") == [*range(1, 11)]


def test_session_state_ends_with_the_event(pg):
    handlers.trap(pg, 1, """SELECT outbox.capture_off(), pg_advisory_lock(7), set_config('app.left', 'over', false);
                            INSERT INTO t DEFAULT VALUES; DECLARE left_open CURSOR FOR SELECT 1""")
    handlers.trap(pg, 2, """INSERT INTO counter SELECT 'leftovers', (SELECT count(*) FROM pg_cursors WHERE name = 'left_open')
                                + (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1)
                                + length(current_setting('app.left'));
                            INSERT INTO t DEFAULT VALUES""")
    handlers.trap(pg, 3, "SELECT currval('t_id_seq')")
    handlers.create_relay(pg, event_types="t")
    handlers.emit(pg, keys=3)
    wait_until(lambda: pg.value("SELECT parked FROM outbox.stats()") == 1, 10, "currval() has failed")
    assert "currval" in pg.value("SELECT last_error FROM outbox.parked")
    assert pg.value("SELECT calls FROM app.counter WHERE key = 'leftovers'") == 0
    assert pg.execute("SELECT event_type FROM outbox.event WHERE event_type <> 't' ORDER BY id") == [
        ("outbox.uncaptured",), ("t.created",)]


@pytest.mark.parametrize("statement", ["SELECT pg_advisory_unlock_all()", "SELECT pg_advisory_lock(7); SELECT 1 / 0"])
def test_the_lane_keeps_its_own_lock_and_no_other(pg, statement):
    handlers.trap(pg, 1, statement)
    handlers.create_relay(pg)
    handlers.emit(pg, keys=1)
    wait_until(lambda: pg.value("SELECT confirmed + parked FROM outbox.stats()") == 1 and pg.execute(ADVISORY) == [LANE_LOCK],
               10, "only the lane's lock is left")
