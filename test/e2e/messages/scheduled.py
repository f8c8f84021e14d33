"""The release of scheduled events. sql/scheduling.sql has what one session can show."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import handlers, sources
from harness.waiting import wait_until

SCHEDULE = "SELECT outbox.schedule(%s, clock_timestamp() + %s::interval, 't', to_jsonb(%s::text))"
SCANS = "SELECT seq_scan + idx_scan FROM pg_stat_all_tables WHERE relid = 'outbox.scheduled_event'::regclass"


@pytest.fixture
def pg(brokerless):
    return brokerless


def schedule(where, key, delay="0"):
    where.execute(SCHEDULE, (key, delay, key))


def released(pg, dbname="postgres"):
    return [key for key, in pg.execute("SELECT payload FROM outbox.event ORDER BY id", dbname=dbname)]


def wait_released(pg, keys, timeout=8):
    """The timeout is below the keeper's interval, so that the keeper cannot make up for a lost wake-up."""
    wait_until(lambda: len(released(pg)) >= len(keys), timeout)
    assert released(pg) == keys


@pytest.mark.core
def test_an_event_keeps_the_fields_and_the_trace_of_its_call_and_is_not_early(pg):
    trace = f"00-{'1' * 32}-{'2' * 16}-01"
    with pg.connect() as session:
        session.execute(f"SET outbox_relay.traceparent = '{trace}'")
        due, = session.execute("SELECT outbox.schedule('k', now() + '1 s', 't', to_jsonb(repeat(md5('x'), 10000)), 'thing', '1',"
                               " 'o', 'w', 'p', 'i', 'SYSTEM', '2', '{\"a\": 1}')").fetchone()
    (row,) = wait_until(lambda: pg.execute(
        "SELECT created_at >= %s, length(payload::text), entity_type, entity_id, ordering_key, workspace_id, project_id,"
        " initiator_id, initiator_type, schema_version, headers FROM outbox.event", (due,)))
    assert row == (True, 320_002, "thing", "1", "o", "w", "p", "i", "SYSTEM", "2", {"a": 1, "traceparent": trace})
    assert pg.execute("TABLE outbox.scheduled") == []


@pytest.mark.core
def test_an_earlier_event_wakes_the_scheduler_and_so_does_a_late_commit(pg):
    schedule(pg, "later", "1 hour")
    with pg.connect(autocommit=False) as slow:
        schedule(slow, "slow")
        schedule(slow, "slow and later", "2 s")
        schedule(pg, "quick")
        wait_released(pg, ["quick"])
    wait_released(pg, ["quick", "slow", "slow and later"])


def test_an_update_of_the_view_wakes_the_scheduler(pg):
    schedule(pg, "later", "1 hour")
    schedule(pg, "first")
    wait_released(pg, ["first"])
    pg.execute("UPDATE outbox.scheduled SET deliver_at = now()")
    wait_released(pg, ["first", "later"])


def test_the_work_for_a_key_does_not_grow_with_its_calls_in_the_transaction(pg):
    blocks = "SELECT pg_stat_get_xact_blocks_fetched('outbox.scheduled_event'::regclass)"
    replace = "outbox.schedule('k', now() + '1 day', 't', to_jsonb(i))"
    for calls in replace, f"outbox.unschedule('k'), {replace}":
        with pg.connect(autocommit=False) as session:
            totals = []
            for _ in range(2):
                session.execute(f"SELECT {calls} FROM generate_series(1, 500) AS i")
                totals += session.execute(blocks).fetchone()
        assert totals[1] < 2.2 * totals[0]
        assert pg.execute("SELECT payload FROM outbox.scheduled") == [(500,)]


def test_a_key_keeps_one_row_when_a_statement_changes_and_schedules_it(pg):
    pg.execute("""BEGIN; SELECT outbox.schedule('k', now() + '1 day', 't', '1');
                  SAVEPOINT s; SELECT outbox.unschedule('k'); ROLLBACK TO s;
                  WITH moved AS (UPDATE outbox.scheduled SET deliver_at = now() + '2 days' RETURNING key)
                  SELECT outbox.schedule(key, now() + '1 day', 't', '2') FROM moved; COMMIT""")
    assert pg.execute("SELECT key, payload FROM outbox.scheduled") == [("k", 2)]


def test_a_key_keeps_one_row_through_repeated_calls_savepoints_and_direct_changes(pg):
    pg.execute("CREATE EXTENSION amcheck; CREATE INDEX ON outbox.scheduled_event (upper(key)) WHERE key <> 'a'")
    chance, expected, saved = random.Random(1), {}, {}
    with pg.connect(autocommit=False) as session:
        session.execute("SAVEPOINT s")
        for n in range(1000):
            (key, other), step = chance.sample("abc", 2), chance.randrange(40)
            if step < 18:
                expected[key] = chance.randbytes(4000).hex() if step == 0 else str(n)
                session.execute(SCHEDULE, (key, "1 day", expected[key]))
            elif step < 28:
                assert session.execute("SELECT outbox.unschedule(%s)", (key,)).fetchone() == (bool(expected.pop(key, None)),)
            elif step < 30:
                session.execute("DELETE FROM outbox.scheduled WHERE key = %s", (key,))
                expected.pop(key, None)
            elif step < 35 and key in expected and other not in expected:
                session.execute("UPDATE outbox.scheduled SET key = %s WHERE key = %s", (other, key))
                expected[other] = expected.pop(key)
            elif step in (35, 36):
                session.execute("ROLLBACK TO s")
                expected = dict(saved)
            elif step in (37, 38):
                session.execute("SAVEPOINT s" if step == 37 else "COMMIT AND CHAIN; SAVEPOINT s")
                saved = dict(expected)
            elif step == 39:
                session.execute("CLUSTER outbox.scheduled_event USING scheduled_event_pkey")
            assert sorted(session.execute("SELECT key, payload FROM outbox.scheduled")) == sorted(expected.items())
        for key in "aabbcc":
            schedule(session, key, "1 day")
    pg.execute("SELECT bt_index_check(indexrelid, true) FROM pg_index WHERE indrelid = 'outbox.scheduled_event'::regclass")


def test_another_session_waits_for_a_key_that_was_scheduled_and_cancelled(pg):
    with ThreadPoolExecutor(1) as pool, pg.connect() as second:
        with pg.connect(autocommit=False) as first:
            schedule(first, "k", "1 day")
            first.execute("SELECT outbox.unschedule('k')")
            call = pool.submit(second.execute, SCHEDULE, ("k", "1 day", "second"))
            wait_until(lambda: pg.value("SELECT pg_blocking_pids(%s)", (second.info.backend_pid,)))
            schedule(first, "k", "1 day")
        call.result()
    assert pg.execute("SELECT payload FROM outbox.scheduled") == [("second",)]


def test_many_events_of_one_time_keep_the_order_of_their_calls(pg):
    pg.execute("SELECT count(outbox.schedule(i::text, now() + '2 s', 't', to_jsonb(i))) FROM generate_series(1, 2500) AS i")
    wait_released(pg, [*range(1, 2501)], 60)


@pytest.mark.parametrize("end", ["ROLLBACK", "ROLLBACK TO before", "PREPARE TRANSACTION 'p'; ROLLBACK PREPARED 'p'"])
def test_a_locked_key_delays_no_other_and_is_released_after_the_rollback(pg, end):
    with pg.connect() as session:
        schedule(pg, "locked", "1 s")
        assert session.execute("BEGIN; SAVEPOINT before") and session.execute("SELECT outbox.unschedule('locked')").fetchone()[0]
        schedule(pg, "free", "1 s")
        wait_released(pg, ["free"])
        wait_until(lambda: "an open transaction" in pg.value("SELECT string_agg(detail, '') FROM outbox.problems('0')"))
        for statement in end.split(";"):
            session.execute(statement)
        wait_released(pg, ["free", "locked"])


@pytest.mark.parametrize("restarts", [False, True])
def test_commit_prepared_wakes_the_scheduler(pg, restarts):
    schedule(pg, "first")
    wait_released(pg, ["first"])
    with pg.connect() as session:
        session.execute("BEGIN")
        schedule(session, "prepared")
        session.execute("PREPARE TRANSACTION 'p'")
    if restarts:
        pg.restart()
    wait_until(lambda: pg.pids("outbox_relay scheduler"))
    pg.execute("COMMIT PREPARED 'p'")
    wait_released(pg, ["first", "prepared"])


def test_a_cancel_that_races_with_the_release_has_one_winner(pg):
    def cancel(number):
        with pg.connect() as session:
            results = {}
            for key in (f"{number}/{n}" for n in range(100)):
                schedule(session, key)
                time.sleep(hash(key) % 5 / 1000)
                results[key], = session.execute("SELECT outbox.unschedule(%s)", (key,)).fetchone()
            return results

    schedule(pg, "first")
    wait_released(pg, ["first"])
    with ThreadPoolExecutor(3) as pool:
        in_time = {key: result for results in pool.map(cancel, range(3)) for key, result in results.items()}
    assert sorted(released(pg)[1:]) == sorted(key for key, result in in_time.items() if not result)


def test_waiting_events_are_not_polled(pg):
    schedule(pg, "later", "1 hour")
    time.sleep(12)      # until the statistics have the first scans
    before = pg.value(SCANS)
    time.sleep(22)
    assert pg.value(SCANS) == before


def test_a_handler_may_schedule_its_next_call_beyond_the_limit_on_depth(pg):
    pg.execute(handlers.SCHEMA + "GRANT EXECUTE ON FUNCTION outbox.schedule TO app")
    handlers.trap(pg, 1, "SELECT outbox.schedule('tick', clock_timestamp() + '100 ms', 't', '{}', 'thing', '1')")
    handlers.create_relay(pg)
    handlers.emit(pg, 1)
    handlers.wait_calls(pg, 15)


@pytest.mark.parametrize("when", ["now()", "now() + '1 hour', max_wait => '0'"])
def test_a_handler_that_schedules_without_a_delay_meets_the_limit_on_depth(pg, when):
    pg.execute(handlers.SCHEMA + "GRANT EXECUTE ON FUNCTION outbox.schedule TO app")
    handlers.trap(pg, 1, f"SELECT outbox.schedule('tick', {when}, event_type => 't', payload => '{{}}', entity_type => 'thing',"
                         " entity_id => '1')")
    handlers.create_relay(pg, max_attempts=1)
    handlers.emit(pg, 1)
    assert "levels deep" in wait_until(lambda: pg.execute("SELECT error FROM outbox.dead_letters"))[0][0]


def test_a_scheduler_that_takes_turns_returns_for_an_earlier_event(pg):
    pg.set(max_worker_processes=3)
    pg.restart()
    schedule(pg, "later", "1 hour")
    wait_until(lambda: pg.pids("outbox_relay scheduler"))
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    handlers.emit(pg, 1)
    wait_until(lambda: pg.execute("TABLE app.handled") and not pg.pids("outbox_relay scheduler"))
    schedule(pg, "sooner", "1 s")
    wait_until(lambda: "sooner" in released(pg), 15)


def test_restored_events_wait_until_a_relay_is_resumed(pg):
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    schedule(pg, "dumped", "3 s")
    event_id = pg.value("SELECT event_id FROM outbox.scheduled")
    dump = pg.directory / "dump.sql"
    with pg.connect(autocommit=False) as holder:
        assert holder.execute("SELECT outbox.unschedule('dumped')").fetchone()[0]
        pg.run_client("pg_dump", "-f", dump)
    pg.execute("CREATE DATABASE copy")
    pg.psql("-f", dump, dbname="copy")
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.problems('0') WHERE detail ~ 'has been resumed'", dbname="copy"))
    assert released(pg, "copy") == []
    pg.execute("SELECT outbox.resume_destination('relay', 'audit')", dbname="copy")
    assert wait_until(lambda: pg.execute("SELECT (event ->> 'event_id')::uuid FROM app.handled", dbname="copy")) == [(event_id,)]
    wait_until(lambda: pg.execute("SELECT state FROM outbox.trace_event(%s)", (event_id,), dbname="copy") == [("processed",)])


def test_a_setting_holds_all_events(pg):
    pg.set(outbox_relay__hold_scheduled="on")
    schedule(pg, "held")
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.problems('0') WHERE detail ~ 'hold_scheduled'"))
    assert released(pg) == []
    pg.set(outbox_relay__hold_scheduled="off")
    wait_released(pg, ["held"])


@pytest.mark.parametrize("end", ["a higher limit", "a loss"])
def test_a_relay_near_its_max_retained_holds_only_its_own_events_and_their_keys(pg, end):
    fill = "SELECT count(outbox.emit('t', to_jsonb(repeat('x', 500)))) FROM generate_series(1, %s)"
    numbers = "SELECT array_agg(payload::text::int ORDER BY id) FROM outbox.event WHERE entity_type = 'task'"
    pg.set(outbox_relay__retention="10s")       # the keeper then looks five times a second
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg, max_retained="4MB", event_types="t")
    pg.execute("SELECT outbox.pause_destination('relay', 'audit')")
    pg.execute(fill, (3500,))
    pg.execute("""SELECT outbox.schedule(n::text, now(), type, to_jsonb(n), 'task', task)
                    FROM (VALUES (1, 't', 'a'), (2, 'reminder', 'a'), (3, 'reminder', 'b')) AS e (n, type, task)""")
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.problems('0') WHERE problem ~ 'scheduled' AND detail ~ 'max_retained'"))
    assert pg.value(numbers) == [3]
    if end == "a loss":
        wait_until(lambda: pg.value("SELECT count(until) FROM outbox.slice"))
        pg.execute(fill, (3500,))
        wait_until(lambda: pg.value("SELECT sum(discarded) FROM outbox.relay"))
    else:
        pg.execute("""SELECT outbox.alter_relay('audit', '{"max_retained": null}')""")
    wait_until(lambda: not pg.execute("TABLE outbox.scheduled"), 20)
    assert pg.value(numbers)[-2:] == [1, 2]


def test_a_pulled_row_waits_for_its_time_and_keeps_its_event_id(pg, make_server):
    source = sources.open_source(make_server())
    sources.as_owner(source, sources.PLANE + "; ALTER TABLE outbox ADD scheduled_at timestamptz")
    sources.import_tables(pg, source.port)
    (event_id, due), = source.execute("INSERT INTO outbox (event_type, payload, scheduled_at) VALUES ('t', '1', now() + '3 s')"
                                      " RETURNING event_id, scheduled_at")
    sources.adopt(pg, columns={"deliver_at": "scheduled_at"})
    assert wait_until(lambda: pg.execute("SELECT event_id, created_at >= %s FROM outbox.event", (due,))) == [(event_id, True)]


def test_a_large_payload_is_compressed_like_those_in_the_log(pg):
    with pg.connect() as session, session.transaction():
        session.execute("""SELECT outbox.schedule('k', now() + '1 day', 't', payload), outbox.emit('t', payload)
                             FROM to_jsonb(repeat('large', 10000)) AS payload""")
        assert session.execute("SHOW default_toast_compression").fetchone() == ("pglz",)
    assert (pg.value("SELECT pg_column_compression(payload) FROM outbox.scheduled_event")
            == pg.value("SELECT pg_column_compression(payload) FROM outbox.event") is not None)
