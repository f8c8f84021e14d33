"""The two settings that delete undelivered events need a unit."""

import time

import pytest
from psycopg import errors

from harness.dead_letters import wait_dead
from harness.waiting import wait_until

LIMITS = "SELECT outbox.max_retained('{}'), current_setting('outbox_relay.dead_retention')"
IGNORED = "SELECT severity, detail FROM outbox.problems() WHERE problem = 'setting ignored'"


def test_a_limit_without_a_unit_deletes_nothing_and_health_says_so(start_installed):
    pg = start_installed(outbox_relay__max_retained=50, outbox_relay__dead_retention=1, outbox_relay__retention="1s")
    pg.execute("""CREATE FUNCTION refuse(jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE $$no$$; END';
                  SELECT outbox.drop_relay('default');
                  SELECT outbox.create_relay('dead', '{"handler": "refuse", "event_types": "bad"}'),
                         outbox.create_relay('away', '{"consumer": "postgres", "event_types": "t"}')""")
    pg.execute("SELECT outbox.emit('bad', '{}'), outbox.emit('t', '{}')")
    wait_dead(pg, "relay", "dead")
    pg.execute("SELECT count(outbox.emit('t', to_jsonb(repeat('x', 500)))) FROM generate_series(1, 4000)")
    time.sleep(2.5)
    discarded = "SELECT name FROM outbox.relay WHERE discarded > 0 ORDER BY 1"
    assert pg.execute(discarded) == []
    assert pg.execute(IGNORED) == [("degraded", "outbox_relay.dead_retention = 1 needs a unit, and deletes nothing; "
                                                "outbox_relay.max_retained = 50 needs a unit, and deletes nothing")]

    pg.set(outbox_relay__max_retained="50kB", outbox_relay__dead_retention="1s")
    wait_until(lambda: pg.execute(discarded) == [("away",), ("dead",)])
    assert pg.execute(IGNORED) == []


def test_a_unit_is_needed_wherever_a_limit_is_set(brokerless):
    pg = brokerless
    for name, example in ("max_retained", "60GB"), ("dead_retention", "7d"):
        for value in "5000", "' 7 '", "1.5", "'1e3'", "'-1s'", "'7 weeks'", "''":
            with pytest.raises(errors.InvalidParameterValue) as refused:
                pg.execute(f"ALTER SYSTEM SET outbox_relay.{name} = {value}")
            assert example in refused.value.diag.message_hint
        pg.execute(f"ALTER SYSTEM SET outbox_relay.{name} = 0")
        with pytest.raises(errors.CantChangeRuntimeParam):
            pg.execute(f"ALTER DATABASE postgres SET outbox_relay.{name} = 7")

    for size, age, limits, is_reported in [("1.5 GB", "7d", (1536 * 2**20, "7d"), False), (5000, 7, (None, "0"), True),
                                           ("2048B", "90min", (2048, "90min"), False), (0, "0s", (None, "0"), False)]:
        pg.set(outbox_relay__max_retained=size, outbox_relay__dead_retention=age)
        wait_until(lambda expected=limits: pg.execute(LIMITS) == [expected])
        assert bool(pg.execute(IGNORED)) == is_reported

    pg.wrapper = ["sh", "-c", 'exec "$@" -c outbox_relay.max_retained=5000', "sh"]      # as in a container
    pg.restart()
    assert pg.execute(LIMITS) == [(None, "0")] and pg.execute(IGNORED)
