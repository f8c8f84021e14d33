"""Several sessions on a relay with a consumer. sql/consumers.sql has what one session can show."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import psycopg
import pytest

from harness import handlers, jobs, processes
from harness.clients import alter_relay, assert_counted_once, client, create_relay, wait_lanes
from harness.waiting import wait_blocked, wait_until

WAKE_UP = 8     # seconds, fewer than the interval at which the keeper makes up for a lost wake-up


@pytest.fixture
def pg(brokerless):
    brokerless.set(outbox_relay__poll_interval_max="10min")     # so that no poll makes up for a lost wake-up
    return brokerless


@pytest.fixture
def connect(pg):
    with ExitStack() as stack:
        yield lambda: stack.enter_context(client(pg))


def by_key(events):
    return {key: [n for other, n in events if other == key] for key, _ in events}


def test_each_client_gets_its_own_lane_and_no_worker_is_started(pg, connect):
    create_relay(pg, lanes=2)
    handlers.emit(pg, 20)
    first, second, third = connect(), connect(), connect()
    batches = first.receive(), second.receive()
    assert all(batches) and len({key for batch in batches for key, _ in batch}) == 20
    assert third.finds_nothing()
    assert {pid for pid, in pg.execute("SELECT pid FROM outbox.stats()")} == {first.pid, second.pid}
    assert pg.pids("outbox_relay lane") == []


@pytest.mark.parametrize("change, error", [
    ("REVOKE readers FROM reader", "permission denied to receive"),
    ("""UPDATE outbox.relay SET options = '{"consumer": "postgres"}' WHERE name = 'own'""", "permission denied to receive"),
    ("SELECT outbox.force_drop_relay('own')", "does not exist")])
def test_a_session_that_has_received_notices_when_it_no_longer_may(pg, change, error):
    pg.execute("""CREATE ROLE readers; CREATE ROLE reader LOGIN IN ROLE readers; GRANT USAGE ON SCHEMA outbox TO reader;
                  SELECT outbox.create_relay('own', '{"consumer": "readers"}')""")
    with pg.connect(user="reader") as session:
        for _ in range(3):
            session.execute("SELECT FROM outbox.receive('own')")
        pg.execute(change + "; SELECT outbox.emit('t', '{}')")
        with pytest.raises(psycopg.Error, match=error):
            session.execute("SELECT FROM outbox.receive('own')")


def test_lanes_take_turns(pg, connect):
    create_relay(pg, lanes=4)
    handlers.emit(pg, 100, 10)
    one = connect()
    for _ in range(8):      # a lane misses its turn while the keeper looks at it
        one.receive(5)
        one.ack_all()
    assert pg.execute("SELECT confirmed > 0 FROM outbox.stats()") == [(True,)] * 4


@pytest.mark.core
def test_a_waiting_client_holds_nothing_and_wakes_at_a_commit(pg, connect):
    create_relay(pg, lanes=4)
    one = connect()
    result = one.start_waiting(pg)
    assert pg.execute("SELECT locktype FROM pg_locks WHERE pid = %s", (one.pid,)) == [("virtualxid",)]
    handlers.emit(pg, 1)
    assert result.result(WAKE_UP) == [("1", 1)]


@pytest.mark.parametrize("end", ["rollback", "commit", "close"])
@pytest.mark.core("rollback")
def test_a_batch_without_an_ack_goes_to_a_waiting_client(pg, connect, end):
    create_relay(pg)
    handlers.emit(pg, 1)
    first, second = connect(), connect()
    assert first.receive() == [("1", 1)]
    result = second.start_waiting(pg)
    getattr(first.session, end)()
    assert result.result(WAKE_UP) == [("1", 1)]
    assert pg.value("SELECT count(*) FROM outbox.parked") == 0


@pytest.mark.core
def test_a_due_retry_ends_a_wait_and_other_keys_go_on(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 2, 2)
    one = connect()
    one.receive()
    one.fail(error="secret")
    assert by_key(one.take(4)) == {"1": [1, 2], "2": [1, 2]}
    assert pg.execute("SELECT confirmed, refused, parked FROM outbox.stats()") == [(4, 1, 0)]
    with pg.session() as session:
        session.execute("SET ROLE pg_monitor")
        assert "secret" not in session.execute("SELECT last_error FROM outbox.stats()").fetchone()[0]
    assert_counted_once(pg)


def fail_uncommitted(one):
    """Rejects events until none is due, and returns their keys."""
    keys = []
    while batch := one.receive(wait="0"):
        one.session.execute("SELECT outbox.ack_events('c', NULL, %s, 'down')", (one.rows[0][2],))
        keys.append(int(batch[0][0]))
    return keys


def test_failures_start_probing_within_their_transaction_and_end_with_its_rollback(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 30, 2)
    one = connect()
    keys = fail_uncommitted(one)
    assert set(keys) == set(range(1, 31)) and keys.index(30) < keys.index(29)
    one.session.rollback()
    assert len(one.receive()) == 60


def test_a_probe_ends_a_wait_and_uses_no_attempt_and_retry_now_ends_a_backoff(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 30)
    one = connect()
    fail_uncommitted(one)
    one.session.commit()
    assert len(one.receive(wait=f"{WAKE_UP} s")) == 1
    one.fail()
    assert pg.value("SELECT max(attempts) FROM outbox.parked") == 1
    pg.execute("SELECT outbox.retry_now('relay', 'c')")
    assert len(one.receive(wait="0")) == 30


def test_probes_park_at_most_max_parked_and_keep_each_key_in_order(pg, connect):
    create_relay(pg, max_parked=100)
    handlers.emit(pg, 200, 2)
    one = connect()
    for _ in range(30):
        one.receive()
        one.fail()
    assert pg.value("SELECT count(*) FROM outbox.parked") == 100
    assert by_key(one.take(400)) == {str(key): [1, 2] for key in range(1, 201)}
    assert_counted_once(pg)


@pytest.mark.core
def test_an_event_that_commits_late_is_not_passed(pg, connect):
    create_relay(pg)
    one = connect()
    with pg.connect(autocommit=False) as slow:
        slow.execute("""SELECT outbox.emit('t', '{"n": 1}', 'thing', 'slow')""")
        handlers.emit(pg, 1)
        assert one.take(1) == [("1", 1)]
    assert one.take(1) == [("slow", 1)]


def test_a_waiting_client_wakes_at_the_commit_of_a_prepared_transaction(pg, connect):
    create_relay(pg)
    pg.execute("""BEGIN; SELECT outbox.emit('t', '{"n": 1}', 'thing', '1'); PREPARE TRANSACTION 'p'""")
    result = connect().start_waiting(pg)
    pg.execute("COMMIT PREPARED 'p'")
    assert result.result(WAKE_UP) == [("1", 1)]


def test_own_events_come_after_the_commit_although_a_later_transaction_has_ended(pg, connect):
    create_relay(pg)
    one = connect()
    one.session.execute("""SELECT outbox.emit('t', '{"n": 1}', 'thing', 'own')""")
    handlers.emit(pg, 1)
    assert one.receive() == [("1", 1)]
    one.ack_all()
    assert one.receive() == [("own", 1)]


def test_a_batch_has_at_most_batch_bytes(pg, connect):
    pg.set(outbox_relay__batch_bytes="64kB")
    create_relay(pg)
    pg.execute("SELECT count(outbox.emit('t', jsonb_build_object('n', n, 'x', repeat('x', size)), 'thing', '1'))"
               "  FROM unnest('{30000, 30000, 30000, 100000, 10}'::int[]) WITH ORDINALITY AS e (size, n)")
    one, batches = connect(), []
    for _ in range(4):
        batches.append([n for _, n in one.receive()])
        one.ack_all()
    assert batches == [[1, 2], [3], [4], [5]]


def fail_first_event(pg, one):
    """The rest of its key then waits."""
    one.fail_until_dead(pg)
    assert one.finds_nothing()
    one.session.rollback()
    return one


def test_the_keeper_parks_what_waits_behind_a_dead_event_that_blocks(pg, connect):
    create_relay(pg, on_dead="block", max_parked=3)
    handlers.emit(pg, 1, 5)
    one = fail_first_event(pg, connect())
    wait_lanes(pg, "parked >= 2 AND dead = 1")
    assert one.finds_nothing()
    wait_lanes(pg, "state = 'holding'")
    assert "is dead, as its attempts are used up" in pg.log_text()
    alter_relay(pg, on_dead="release")
    assert one.take(4) == [("1", n) for n in range(2, 6)]
    assert_counted_once(pg)


def parked_rows_read_by(one):
    reads = "SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relname LIKE 'parked%'"
    before, = one.session.execute(reads).fetchone()
    assert one.receive(1)
    return one.session.execute(reads).fetchone()[0] - before


def test_a_search_for_retries_does_not_read_the_events_that_wait(pg, connect):
    create_relay(pg, lanes=2, on_dead="block")
    handlers.emit(pg, 1, 2000)
    one = fail_first_event(pg, connect())
    wait_lanes(pg, "sum(parked) = 1999")
    pg.execute("ANALYZE outbox.parked")
    handlers.emit(pg, 20)
    for _ in range(4):      # each lane counts its parked events once
        one.receive(1)
        one.fail()
    assert parked_rows_read_by(one) < 100


@pytest.mark.parametrize("statistics", ["SELECT", "ANALYZE outbox.parked"], ids=["stale", "fresh"])
def test_a_retry_does_not_read_all_events_that_are_due(pg, connect, statistics):
    pg.execute("ALTER TABLE outbox.parked SET (autovacuum_enabled = off)")
    create_relay(pg)
    handlers.emit(pg, 1)
    one = connect()
    one.receive()
    one.fail()
    one.receive()      # makes the plans while the table is small
    one.fail()
    pg.execute("INSERT INTO outbox.parked SELECT copy.* FROM outbox.parked AS p, generate_series(1, 5000) AS i,"
               " jsonb_populate_record(p, jsonb_build_object('id', i, 'key_hash', i, 'next_attempt_at', now())) AS copy")
    pg.execute(statistics)
    assert parked_rows_read_by(one) < 100


def test_decisions_on_dead_events_let_their_keys_go_on_in_order(pg, connect):
    create_relay(pg, on_dead="block")
    handlers.emit(pg, 2, 3)
    keyless = pg.value("""SELECT outbox.emit('t', '{"n": 1}')""")
    one = connect()
    one.session.execute("SET array_nulls = off")
    dead = [one.fail_until_dead(pg) for _ in range(2)]
    one.receive()
    one.fail()      # with a third key, the lane mostly fails, and lets no event die
    pg.execute("SELECT outbox.skip_event('relay', 'c', %s)", (str(keyless),))
    assert one.rows[0][2] == keyless and one.finds_nothing()
    one.session.rollback()
    pg.execute("SELECT outbox.discard_dead('relay', 'c', %s)", (str(dead[0]),))
    assert one.take(2) == [("1", 2), ("1", 3)]
    pg.execute("SELECT outbox.resend('relay', 'c'), outbox.resend('relay', 'c', %s)", (str(keyless),))
    assert by_key(one.take(4)) == {"2": [1, 2, 3], None: [1]}
    assert_counted_once(pg)


def start_blocked(pg, pool, sql):
    result = pool.submit(pg.psql, "-c", sql)
    wait_blocked(pg)
    return result


def test_an_operator_who_waits_for_a_slow_client_does_not_stop_the_other_lanes(pg, connect):
    create_relay(pg, lanes=2)
    handlers.emit(pg, 20)
    slow, other = connect(), connect()
    event_id = slow.receive() and slow.rows[0][2]
    assert f"process {slow.pid}" in pg.value("SELECT detail FROM outbox.trace_event(%s)", (str(event_id),))
    assert f"process {slow.pid}" in pg.value("SELECT string_agg(detail, '') FROM outbox.problems('0')")
    with ThreadPoolExecutor(1) as pool, closing(slow.session):
        decision = start_blocked(pg, pool, "SELECT outbox.retry_now('relay', 'c')")
        assert other.receive()
        other.ack_all()
        slow.ack_all()
        decision.result(30)


def test_dropping_the_extension_waits_for_a_batch(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 1)
    one = connect()
    one.receive()
    with ThreadPoolExecutor(1) as pool, closing(one.session):
        drop = start_blocked(pg, pool, "DROP EXTENSION outbox_relay")
        one.ack_all()
        drop.result(30)


def test_a_transaction_keeps_only_the_payloads_of_its_last_batches(pg, connect):
    create_relay(pg)
    pg.execute("SELECT count(outbox.emit('t', to_jsonb(repeat('x', 100000)))) FROM generate_series(1, 400)")
    one = connect()
    for _ in range(40):
        assert one.receive(10)
        one.session.execute("SELECT outbox.ack_events('c', %s)", ([event_id for _, _, event_id in one.rows],))
    assert processes.anonymous_memory(one.pid) < 20 << 20


def test_lanes_beyond_max_lanes_fail_the_client_but_not_the_keeper(pg, connect):
    pg.set(outbox_relay__max_lanes=4, max_worker_processes=4)
    pg.restart()
    create_relay(pg, lanes=5)
    wait_until(lambda: "WARNING:  outbox_relay: outbox_relay.max_lanes leaves no room" in pg.log_text())
    with pytest.raises(psycopg.errors.ConfigurationLimitExceeded):
        connect().receive()
    assert "keeper ERROR" not in pg.log_text()


def test_dropping_a_relay_ends_the_wait_of_all_its_clients(pg, connect):
    create_relay(pg)
    results = [connect().start_waiting(pg) for _ in range(4)]
    pg.execute("SELECT outbox.drop_relay('c')")
    assert all(isinstance(result.exception(30), psycopg.errors.UndefinedObject) for result in results)


def test_a_client_that_waits_while_the_extension_is_dropped_keeps_no_lane_in_use(pg, connect):
    pg.set(outbox_relay__max_lanes=4, max_worker_processes=4)
    pg.restart()
    create_relay(pg, lanes=4)
    result = connect().start_waiting(pg)
    pg.execute("DROP EXTENSION outbox_relay")
    assert isinstance(result.exception(30), psycopg.Error)
    pg.execute("CREATE DATABASE other")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="other")
    pg.execute("""SELECT outbox.create_relay('c', '{"consumer": "app", "lanes": 4}')""", dbname="other")

    def has_room():
        with suppress(psycopg.errors.ConfigurationLimitExceeded):
            return pg.execute("SELECT count(*) FROM outbox.receive('c')", dbname="other")

    wait_until(has_room, 15)


def test_an_event_that_ends_every_client_fails_alone(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 40)
    handled, deaths = [], 0
    one = connect()
    while len(handled) < 39:
        if ("17", 1) in (batch := one.receive()):
            one.session.close()
            one, deaths = connect(), deaths + 1
        else:
            handled += batch
            one.ack_all()
    assert pg.execute("SELECT entity_id, last_error ~ 'disconnected 3 times' FROM outbox.parked") == [("17", True)]
    assert deaths <= 6 + 3


def test_clients_that_are_killed_while_they_wait_cost_no_attempt(pg, connect):
    create_relay(pg)
    for one in [connect() for _ in range(3)]:
        one.start_waiting(pg)
        with socket.socket(fileno=os.dup(one.session.fileno())) as connection:
            connection.shutdown(socket.SHUT_RDWR)
    handlers.emit(pg, 1)
    wait_until(lambda: not pg.execute("SELECT 1 FROM pg_stat_activity WHERE usename = 'app'"), WAKE_UP)
    assert connect().receive(wait="2 s") == [("1", 1)]
    assert pg.value("SELECT refused FROM outbox.stats()") == 0


def test_events_that_a_where_hides_are_parked_and_reported_and_stall_no_other_key(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 300, 2)
    one, taken, batches = connect(), [], 0
    one.receive()
    one.ack_events(error="not now")
    assert "not now" in pg.value("SELECT reasons::text FROM outbox.health('0')")
    while len(taken) < 20 and batches < 100:
        seen = one.receive(clause="WHERE entity_id::int > 290 OR payload ->> 'n' = '2'")
        one.ack_events(range(len(seen))) if seen else one.session.commit()
        taken += seen
        batches += 1
    assert by_key(taken) == {str(key): [1, 2] for key in range(291, 301)}
    (severity, detail), = pg.execute("SELECT severity, detail FROM outbox.problems('0') WHERE problem = 'parked events'")
    assert severity == "degraded" and "left it out" in detail
    assert by_key(one.take(580)) == {str(key): [1, 2] for key in range(1, 291)}
    assert_counted_once(pg)


def test_a_where_gets_one_event_per_key_before_any_acknowledgement(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 1, 2)
    assert connect().receive(clause="WHERE id > 0") == [("1", 1)]


def test_looking_at_events_with_a_where_fails_none(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 2)
    one, operator = connect(), connect()
    one.receive()
    one.ack_events([0])
    for _ in range(4):
        operator.receive(clause="WHERE entity_id = 'other'")
        operator.session.commit()
    assert one.receive(wait="2 s") == [("2", 1)]
    assert pg.value("SELECT refused FROM outbox.stats()") == 0


def test_the_client_of_another_relay_may_look_too(pg, connect):
    create_relay(pg)
    pg.execute("""SELECT outbox.create_relay('own', '{"consumer": "app"}')""")
    handlers.emit(pg, 8)
    one, other = connect(), connect()
    one.receive()
    one.ack_events([0])
    for _ in range(6):
        other.receive(wait="0", clause="WHERE entity_id = 'other'")
        event_id, = other.session.execute("SELECT event_id FROM outbox.receive('own', 1, '30 s') WHERE id > 0").fetchone()
        other.session.execute("SELECT outbox.ack_events('own', %s)", ([event_id],))
        other.session.commit()
    assert pg.value("SELECT count(*) FROM outbox.parked WHERE attempts > 0") == 0
    assert len(one.receive(wait="2 s")) == 7


def test_a_join_gets_no_event_whose_row_it_cannot_see_yet(pg, connect):
    create_relay(pg)
    pg.execute("CREATE TABLE t (key text); GRANT SELECT ON t TO app")
    one, join = connect(), "LEFT JOIN public.t ON key = entity_id"
    result = one.start_waiting(pg, clause=join)
    pg.execute("""INSERT INTO t VALUES ('1'); SELECT outbox.emit('t', '{"n": 1}', 'thing', '1')""")
    assert result.result(WAKE_UP) == []
    one.ack_all()
    assert one.receive(clause=join) == [("1", 1)]


def test_a_client_that_names_nothing_has_an_outage(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 30)
    one = connect()
    for _ in range(3 * 21):
        last = one.receive()
        one.ack_events()
    assert len(last) == 1 and pg.value("SELECT max(attempts) FROM outbox.parked") == 1


@pytest.mark.parametrize("how", ["outbox.reclaim()", "claim_timeout"])
def test_a_stuck_client_loses_its_session(pg, connect, how):
    create_relay(pg)
    handlers.emit(pg, 1)
    stuck, other = connect(), connect()
    assert stuck.receive()
    pg.set(outbox_relay__claim_timeout="1s") if how == "claim_timeout" else pg.execute("SELECT outbox.reclaim('0')")
    assert other.take(1) == [("1", 1)]
    with pytest.raises(psycopg.OperationalError):
        stuck.ack_all()
    assert f"terminating process {stuck.pid}" in pg.log_text()


def test_health_reports_a_relay_that_nobody_reads(pg, connect):
    create_relay(pg)
    assert pg.execute("SELECT problem FROM outbox.problems('0')") == []
    handlers.emit(pg, 1)
    assert pg.execute("SELECT problem FROM outbox.problems()") == []
    assert pg.execute("SELECT severity, problem FROM outbox.problems('0')") == [("failing", "no consumer")]
    pg.execute("SELECT 1 FROM outbox.receive('c', wait => '30 s')")
    (problem, detail), = pg.execute("SELECT problem, detail FROM outbox.problems('0')")
    assert problem == "behind" and "not acknowledged" in detail
    connect().take(1)
    assert pg.execute("SELECT problem FROM outbox.problems('0')") == []


def test_health_pages_for_the_events_of_an_outage_that_nobody_takes_after_the_repair(pg, connect):
    def problems(max_delay):
        return pg.execute("SELECT problem, detail FROM outbox.problems(%s) WHERE severity = 'failing'", (max_delay,))

    create_relay(pg)
    handlers.emit(pg, 199)
    one = connect()
    fail_uncommitted(one)
    one.session.commit()
    one.receive(1)
    one.ack_all()
    assert pg.execute("SELECT backlog, parked FROM outbox.stats()") == [(0, 198)]
    one.receive()
    one.session.rollback()
    assert problems("1 min") == []
    postponed = problems("0")
    wait_until(lambda: "no consumer" in dict(problems("5 s")), 15, "the absent client pages", interval=0.2)
    assert [problem for problem, _ in postponed] == ["behind"]
    assert "198 events wait" in dict(problems("5 s"))["no consumer"] and problems("1 min") == []
    one.take(198)
    assert problems("0") == []


def test_a_change_of_lanes_keeps_each_key_in_order(pg, connect):
    create_relay(pg)
    one, taken = connect(), []
    for step, lanes in enumerate((4, 2)):
        handlers.emit(pg, 20, 10, first=1 + 20 * step)
        taken += one.receive(30)
        alter_relay(pg, lanes=lanes)
        one.ack_all()
        handlers.emit(pg, 20, 10, first=11 + 20 * step)
        taken += one.take(400 * (step + 1) - len(taken))
        wait_lanes(pg, f"count(*) = {lanes}")
    assert by_key(taken) == {str(key): [*range(1, 41)] for key in range(1, 21)}
    assert_counted_once(pg)


def test_a_relay_can_change_between_a_handler_and_a_consumer(pg, connect):
    create_relay(pg)
    one = connect()
    handlers.emit(pg, 1)
    one.take(1)
    alter_relay(pg, consumer=None, **handlers.HANDLER)
    handlers.emit(pg, 1, first=2)
    handlers.wait_calls(pg, 1)
    alter_relay(pg, consumer="app", handler=None)
    handlers.emit(pg, 1, first=3)
    assert one.take(1) == [("1", 3)] and handlers.calls(pg) == 1


def test_start_backfill_and_replay_work_as_for_a_handler(pg, connect):
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7); SELECT outbox.track('t')")
    handlers.emit(pg, 1)
    create_relay(pg, start="beginning")
    jobs.wait(pg, jobs.replay(pg, "c"), "emitted = 1")
    one = connect()
    assert one.receive() == [("1", 1)]      # the copy has the same event_id, so it is in another batch
    original = one.rows
    one.ack_all()
    assert one.take(1) and one.rows == original
    job = jobs.backfill(pg, "t", relay="c")
    assert one.take(1) == [("7", None)]
    jobs.wait(pg, job)


@pytest.mark.parametrize("event_types", ["t", "nothing"])
def test_slices_are_truncated_while_some_client_always_has_a_batch_or_waits(pg, connect, event_types):
    pg.set(outbox_relay__retention="1s")
    create_relay(pg, lanes=2, event_types=event_types)
    clients = [connect(), connect()]
    if event_types == "nothing":
        connect().start_waiting(pg)

    def step():
        handlers.emit(pg, 20)
        clients.reverse()
        if clients[0].rows:
            clients[0].ack_all()
        clients[0].receive(1000, "0")
        return pg.value("SELECT count(*) FROM outbox.slice WHERE truncated_until IS NOT NULL") >= 4

    wait_until(step, 60, "four slices are truncated")


def test_a_restored_relay_is_paused_and_keeps_its_parked_events(pg, connect):
    create_relay(pg)
    handlers.emit(pg, 1)
    one = connect()
    one.receive()
    one.fail()
    dump = pg.directory / "dump.sql"
    pg.run_client("pg_dump", "-f", dump)
    pg.execute("CREATE DATABASE copy")
    pg.psql("-f", dump, dbname="copy")
    assert pg.execute("SELECT 1 FROM outbox.receive('c')", dbname="copy") == []
    pg.execute("SELECT outbox.resume_destination('relay', 'c')", dbname="copy")
    assert pg.execute("SELECT entity_id FROM outbox.receive('c', wait => '30 s')", dbname="copy") == [("1",)]
    assert pg.value("SELECT outbox.export_config() #>> '{relays, c, consumer}'", dbname="copy") == "app"


def test_events_wait_for_the_synchronous_standby_which_then_continues_at_the_last_ack(pg, make_server):
    create_relay(pg)
    standby = make_server(wal_receiver_status_interval="1s")
    standby.base_backup(pg)
    pg.set(synchronous_standby_names="*", synchronous_commit="local")
    pg.restart()
    handlers.emit(pg, 1, 2)
    with client(pg) as one:
        assert one.finds_nothing()
        one.session.rollback()
        assert "synchronous standby" in pg.value("SELECT detail FROM outbox.stats()")
        standby.start_standby(pg)
        one.session.execute("SET synchronous_commit = on")
        assert one.receive(1) == [("1", 1)]
        one.ack_all()
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        standby.execute("SELECT FROM outbox.receive('c')")
    pg.crash()
    standby.execute("SELECT pg_promote()")
    handlers.emit(standby, 1, first=3)
    with client(standby) as one:
        assert one.take(2) == [("1", 2), ("1", 3)]


def test_a_keeper_that_takes_turns_passes_filtered_events_and_ends_a_stuck_client(pg):
    pg.set(max_worker_processes=4, outbox_relay__claim_timeout="1s")
    pg.restart()
    for number in range(3):
        pg.execute(f"CREATE DATABASE other_{number}")
        pg.execute("CREATE EXTENSION outbox_relay; SELECT outbox.emit('t', '{}')", dbname=f"other_{number}")
    create_relay(pg, event_types="t")
    pg.execute("SELECT outbox.emit('other', '{}')")
    with client(pg) as stuck, client(pg) as other:
        assert stuck.finds_nothing()
        wait_lanes(pg, "filtered = 1")
        handlers.emit(pg, 1)
        assert stuck.receive()
        assert other.take(1) == [("1", 1)]
