"""With too few worker slots, workers take turns. With enough, they all run."""

import json
import time

import pytest

from harness import handlers, jobs, processes
from harness.consumer import read_queue
from harness.proxy import Proxy
from harness.receiver import create_webhook, first_arrivals, in_order, wait_webhook
from harness.waiting import wait_until

DEFAULT = pytest.mark.server(max_worker_processes=8, outbox_relay__webhook_allowed_networks="127.0.0.1")
ONE_SLOT = pytest.mark.server(max_worker_processes=4, outbox_relay__webhook_allowed_networks="127.0.0.1")
WORKERS = "SELECT count(*) FROM pg_stat_activity WHERE backend_type ~ '^outbox_relay (?!launcher)'"
OLD_ROWS = "CREATE TABLE old (id int PRIMARY KEY); INSERT INTO old SELECT generate_series(1, {}); SELECT outbox.track('old')"
SINK = """
    CREATE TABLE sunk (place bigserial, event_type text, n int);
    CREATE FUNCTION sink(event jsonb) RETURNS void LANGUAGE sql
        AS $$ INSERT INTO sunk (event_type, n) VALUES (event ->> 'event_type', (event #>> '{payload,n}')::int) $$"""


def create_databases(pg, count):
    names = [f"db{number}" for number in range(count)]
    for name in names:
        pg.execute(f"CREATE DATABASE {name}")
        pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.alter_relay('default', '{"exchange": "outbox"}')""", dbname=name)
    return names


def create_sinks(pg, count):
    pg.execute(SINK)
    for number in range(count):
        pg.execute("SELECT outbox.create_relay(%s, %s)",
                   (f"r{number}", json.dumps({"handler": "public.sink", "event_types": f"e{number}"})))


def evict(pg, relay):
    """Gives the only slot to another worker."""
    pg.execute("SELECT outbox.emit('e0', '{}')")
    wait_until(lambda: pg.value("SELECT bool_and((relay = 'r0') = (pid IS NOT NULL)) FROM outbox.stats() WHERE relay IN ('r0', %s)",
                                (relay,)) or not pg.execute("SELECT outbox.emit('e0', '{}')"), interval=0.3)


def recall_workers(pg):
    """Any change of a relay gives every worker another turn."""
    pg.execute("SELECT outbox.alter_relay('r0', '{}')")


@DEFAULT
def test_more_databases_than_slots_all_deliver_once_and_are_healthy(stage):
    names = create_databases(stage.pg, 8)
    sent = []
    for turn in range(3):
        sent += [str(stage.pg.value("SELECT outbox.emit('t', '{}')", dbname=name)) for name in names]
        stage.received += read_queue(stage.broker, stage.queue, set(sent[-len(names):]), 60)
        assert stage.pg.value(WORKERS) <= 6
    assert sorted(message.event_id for message in stage.received) == sorted(sent)
    for name in names:
        wait_until(lambda: stage.pg.execute("SELECT state, confirmed FROM outbox.stats()", dbname=name) == [("idle", 3)])
        assert stage.pg.execute("SELECT problem FROM outbox.problems()", dbname=name) == []
    stage.pg.execute("DROP DATABASE db0")


@DEFAULT
def test_twenty_handlers_a_webhook_an_inbox_and_a_backfill_all_progress_without_duplicates(stage, receiver, note):
    pg, keys, per_key, rows = stage.pg, 50, 60, 3000
    pg.execute("SELECT outbox.alter_relay('default', '{\"event_types\": \"t\"}')")
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, **{"x-queue-type": "quorum"})
    pg.execute(handlers.SCHEMA)
    create_sinks(pg, 20)
    pg.execute("SELECT outbox.alter_relay(name, '{\"max_rate\": 100}') FROM outbox.relay WHERE name ~ '^r[0-5]$'")
    receiver.answer = lambda request: time.sleep(0.01) or 200
    create_webhook(pg, receiver, "a", event_types="t")
    handlers.create_inbox(pg, stage.queue)
    handlers.trap(pg, 1, "SELECT pg_sleep(0.05)")
    pg.execute(OLD_ROWS.format(rows))
    pg.execute("SELECT outbox.alter_relay('r19', '{\"event_types\": [\"e19\", \"old.*\"]}')")
    began = time.monotonic()
    job = jobs.backfill(pg, "old", relay="r19")
    pids = set()
    for turn in range(10):
        handlers.emit(pg, keys, per_key // 10, first=1 + turn * per_key // 10)
        pg.execute("SELECT outbox.emit('e' || mod(i, 20), jsonb_build_object('n', %s + i / 20), 'thing', '1')"
                   " FROM generate_series(0, 599) AS i", (1 + 30 * turn,))
        pids.update(pg.pids("outbox_relay %"))
        time.sleep(0.3)
    jobs.wait(pg, job)
    wait_until(lambda: pg.value("SELECT count(*) FROM sunk") >= 6000 + rows, 120)
    handlers.assert_exact(pg, keys * per_key)
    requests = receiver.wait(keys * per_key, timeout=120)
    assert pg.execute("SELECT count(*), count(*) FILTER (WHERE n <> row_number) FROM"
                      " (SELECT n, row_number() OVER (PARTITION BY event_type ORDER BY place) FROM sunk) AS s"
                      ) == [(6000 + rows, 0)]
    assert len(receiver.requests) == keys * per_key and first_arrivals(requests) == in_order(keys, per_key)
    handlers.wait_inbox(pg, f"(state, received, duplicates) = ('idle', {keys * per_key}, 0)")
    assert stage.stats()["published"] == keys * per_key
    assert len(pids) > 7
    wait_until(lambda: pg.value("SELECT status FROM outbox.health()") == "ok")
    note(f"all done in {time.monotonic() - began:.0f} s: {6000 + rows} handler calls, {len(requests)} requests and"
         f" {handlers.calls(pg)} inbox calls, each once and in order")


@ONE_SLOT
def test_a_hand_over_waits_for_a_slow_request_and_a_slow_handler(stage, receiver):
    pg = stage.pg
    pg.execute("SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    pg.set(outbox_relay__stop_timeout=0)
    receiver.answer = lambda request: time.sleep(3) or 200
    create_webhook(pg, receiver, "a")
    pg.execute("CREATE SEQUENCE attempts; GRANT ALL ON attempts TO app")
    handlers.trap(pg, 1, "SELECT nextval('public.attempts'), pg_sleep(3)")
    handlers.create_relay(pg)
    handlers.emit(pg, 1)
    handlers.assert_exact(pg, 1)
    wait_webhook(pg, "a", "delivered = 1")
    assert (len(receiver.requests), pg.value("SELECT last_value FROM attempts")) == (1, 1)


@ONE_SLOT
def test_a_lane_without_a_process_returns_for_a_retry_and_for_a_change(stage, receiver):
    pg = stage.pg
    pg.execute("SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    create_sinks(pg, 1)
    handlers.create_relay(pg, event_types="t")
    create_webhook(pg, receiver, "a", event_types="t")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    handlers.trap(pg, 1)
    handlers.emit(pg, 1)
    wait_until(lambda: pg.value("SELECT max(attempts) >= 2 FROM outbox.parked"))
    evict(pg, "audit")
    pg.execute("DELETE FROM app.trap")
    handlers.assert_exact(pg, 1)
    wait_webhook(pg, "a", "backlog = 1")
    evict(pg, "outbox.webhooks")
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    receiver.wait(1, timeout=20)


@ONE_SLOT
def test_a_lane_without_a_broker_keeps_its_problem_and_lets_the_others_run(stage):
    stage.pg.set(outbox_relay__amqp_url=f"amqp://guest:wrong@127.0.0.1:{stage.broker.port}/%2f")
    create_sinks(stage.pg, 1)
    stage.write(1)
    stage.wait_state("backing off")
    evict(stage.pg, "default")
    assert "broker away" in stage.pg.value("SELECT reasons::text FROM outbox.health()")
    stage.connect_broker()
    assert stage.report().exact()


@ONE_SLOT
def test_a_backfill_that_takes_turns_with_its_receiver_finishes_and_adds_nothing_while_that_is_paused(stage):
    pg = stage.pg
    pg.execute(OLD_ROWS.format(1000))
    create_sinks(pg, 1)
    stage.pause()
    job = jobs.backfill(pg, "old")
    jobs.wait(pg, job, "detail ~ 'catch up'")
    emitted = jobs.show(pg, job, "emitted")
    for _ in range(3):
        evict(pg, "default")
        pg.execute("SELECT outbox.pause_destination('relay', 'default')")     # any change brings the job worker back
        time.sleep(1)
    assert jobs.show(pg, job, "emitted") == emitted
    pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    wait_until(lambda: handlers.emit(pg, 1) or jobs.show(pg, job, "state = 'done'"), 120)       # beside live events
    assert stage.report().exact()


@ONE_SLOT
def test_max_rate_holds_across_turns(stage, receiver):
    pg = stage.pg
    create_sinks(pg, 1)
    create_webhook(pg, receiver, "a", event_types="e0", max_rate=1)
    for count in range(1, 6):
        pg.execute("SELECT outbox.emit('e0', '{}')")
        times = [request.at for request in receiver.wait(count)]
    assert times[-1] - times[0] > 3.5


@pytest.mark.server(max_worker_processes=4, outbox_relay__retention="1s")
def test_a_keeper_that_yields_goes_on_forgetting_event_ids(stage):
    pg = stage.pg
    # A page of 10,000 IDs then takes longer than the keeper spends on them in one go.
    pg.execute("""SELECT outbox.drop_relay('default');
                  CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
                      AS 'BEGIN PERFORM pg_sleep(1) FROM gone HAVING count(*) = 10000; RETURN NULL; END';
                  CREATE TRIGGER slow AFTER DELETE ON outbox.emitted REFERENCING OLD TABLE AS gone EXECUTE FUNCTION slow();
                  SELECT count(outbox.emit('t', '{}', event_id => gen_random_uuid())) FROM generate_series(1, 10001)""")
    wait_until(lambda: pg.execute("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    pg.execute("CREATE DATABASE other")     # its keeper needs the slot
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.emitted") == 0, 15)


@ONE_SLOT
def test_a_keeper_without_a_process_removes_the_progress_of_a_dropped_relay(stage):
    pg = stage.pg
    pg.execute("SELECT outbox.drop_relay('default')")
    create_sinks(pg, 2)
    pg.execute("SELECT outbox.emit('e1', '{}')")
    wait_until(lambda: pg.value("SELECT count(*) FROM sunk") and not pg.pids("outbox_relay keeper"))
    # A lane can record its progress once more while its relay is dropped.
    pg.execute("""CREATE TEMP TABLE late AS SELECT p.* FROM outbox.progress AS p JOIN outbox.relay USING (relay_id)
                                             WHERE name = 'r1';
                  SELECT outbox.drop_relay('r1'); INSERT INTO outbox.progress TABLE late""")
    wait_until(lambda: not pg.execute("SELECT relay_id FROM outbox.progress EXCEPT SELECT relay_id FROM outbox.relay"), 10)


@ONE_SLOT
@pytest.mark.core
def test_turns_neither_repeat_nor_omit_lines_of_the_server_log(stage):
    pg = stage.pg
    pg.set(outbox_relay__amqp_url="amqp://guest:guest@127.0.0.1:1/%2f")
    create_sinks(pg, 2)
    pg.execute("SELECT outbox.pause_destination('relay', 'r1'), outbox.emit('t', '{}')")
    for _ in range(2):
        failed_at = stage.stats()["last_error_at"]
        recall_workers(pg)
        wait_until(lambda: stage.stats()["last_error_at"] != failed_at)
        evict(pg, "default")
    pg.execute("SELECT outbox.resume_destination('relay', 'r1')")
    wait_until(lambda: '"r1" was resumed' in pg.log_text(), 10)
    assert [pg.log_text().count(line) for line in ('"r1" is paused', "WARNING:  outbox_relay: relay default/0")] == [1, 1]


@pytest.mark.server(max_worker_processes=4, connected=False)
def test_a_message_that_kills_the_connection_is_found_across_turns_and_only_one_is_dead_lettered(stage):
    pg, proxy = stage.pg, Proxy(stage.broker.port)
    proxy.poison = b"poison"
    try:
        create_sinks(pg, 1)
        pg.execute("""SELECT outbox.emit('t', '"poison"') FROM generate_series(1, 2)""")
        pg.set(outbox_relay__amqp_url=f"amqp://guest:guest@127.0.0.1:{proxy.port}/%2f")
        wait_until(lambda: recall_workers(pg) or pg.value("SELECT count(*) FROM outbox.parked") == 2, 60, interval=0.4)
    finally:
        proxy.close()
    assert pg.execute("SELECT state::text FROM outbox.parked ORDER BY id") == [("dead",), ("parked",)]


@ONE_SLOT
def test_max_rate_of_a_job_holds_across_turns(stage):
    pg = stage.pg
    pg.execute("SELECT outbox.drop_relay('default');" + OLD_ROWS.format(100))
    create_sinks(pg, 1)
    pg.execute("SELECT outbox.alter_relay('r0', '{\"event_types\": \"old.*\"}')")
    job = jobs.backfill(pg, "old", relay="r0", max_rate=1)
    wait_until(lambda: recall_workers(pg) or jobs.show(pg, job, "emitted") >= 5, interval=0.1)
    assert pg.value("""SELECT min(gap) > '0.8 s'
                         FROM (SELECT created_at - lag(created_at) OVER (ORDER BY id) AS gap FROM outbox.event) AS gaps""")


@ONE_SLOT
def test_lanes_of_a_recreated_extension_inherit_nothing(stage):
    pg = stage.pg
    create_sinks(pg, 2)
    evict(pg, "r1")
    wait_until(lambda: stage.stats("r0")["confirmed"])
    pg.execute("DROP EXTENSION outbox_relay; CREATE EXTENSION outbox_relay;"
               " SELECT outbox.create_relay('new', '{\"handler\": \"public.sink\"}'); SELECT outbox.emit('t', '{}')")
    pg.execute("CALL outbox.drain_destination('relay', 'new')")
    wait_until(lambda: pg.execute("SELECT name FROM outbox.workers() WHERE kind = 'lane' ORDER BY 1") == [("default",), ("new",)])
    assert stage.stats("new")["confirmed"] <= 1


@ONE_SLOT
def test_a_keeper_gets_the_spare_slot_if_no_lane_yields(stage):
    def freeze_lane():
        """An idle lane soon yields its slot, and only another event brings it back."""
        stats = stage.stats()
        if not (lane := stats.get("pid")):
            stage.write(1)
        return lane and stats["confirmed"] and pg.try_freeze(lane) and lane

    pg = stage.pg
    pg.set(outbox_relay__claim_timeout="2s")
    stage.write(1)
    with processes.frozen(wait_until(freeze_lane)):
        pg.set()
        wait_until(lambda: "has been stalled since" in pg.log_text())


@DEFAULT
def test_the_statement_that_adds_a_worker_names_the_setting_that_avoids_waiting(stage):
    def advice(statement, dbname="postgres"):
        output = pg.psql("-c", statement, dbname=dbname)
        return int(output.partition("max_worker_processes to at least ")[2].partition(",")[0] or 0)

    pg = stage.pg
    pg.execute(handlers.SCHEMA + "CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t'); INSERT INTO t VALUES (1)")
    assert advice("SELECT outbox.alter_relay('default', '{\"lanes\": 4}')") == 0
    assert advice("SELECT outbox.create_relay('second')") == 9
    assert advice("SELECT outbox.create_webhook('a', 'http://127.0.0.1:1/', '{\"event_types\": \"none\"}')") == 10
    assert advice(f"SELECT outbox.create_inbox('in', '{json.dumps({'queue': stage.queue} | handlers.HANDLER)}')") == 11
    assert advice("BEGIN; SELECT outbox.backfill('t'); ROLLBACK") == 12
    assert advice("BEGIN; SELECT outbox.archive_to('{\"command\": \"true\"}'); ROLLBACK") == 12
    wait_until(lambda: pg.value("SELECT max(processes_needed) FROM outbox.workers()") == 11)
    pg.execute("CREATE DATABASE other")
    assert advice("CREATE EXTENSION outbox_relay", "other") == 13
    pg.execute("SELECT outbox.emit('t', '{}')", dbname="other")
    pg.set(max_worker_processes=13)
    pg.restart()
    wait_until(lambda: pg.value(WORKERS) == 10)


@DEFAULT
def test_a_subscription_gets_a_slot_while_workers_take_turns(stage, make_server):
    create_sinks(stage.pg, 10)
    stage.write(1)
    wait_until(lambda: stage.pg.value(WORKERS) == 5)
    publisher = make_server(wal_level="logical").start()
    publisher.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE PUBLICATION p FOR TABLE t")
    stage.pg.execute("CREATE TABLE t (id int PRIMARY KEY)")
    stage.pg.execute(f"CREATE SUBSCRIPTION s CONNECTION '{publisher.dsn()}' PUBLICATION p")
    wait_until(lambda: stage.pg.execute("TABLE t"), 60)


@pytest.mark.server(max_worker_processes=4, outbox_relay__max_lanes=4)
def test_lanes_beyond_max_lanes_are_reported(stage):
    assert "max_lanes to at least 5" in stage.pg.psql("-c", "SELECT outbox.alter_relay('default', '{\"lanes\": 5}')")
    stage.write(1)
    wait_until(lambda: "max_lanes leaves no room for a lane" in stage.pg.log_text())
    stage.write(100)
    wait_until(lambda: ("no worker",) in stage.pg.execute("SELECT problem FROM outbox.problems()"))


@pytest.mark.deadline
@pytest.mark.parametrize("count", [12, pytest.param(50, marks=pytest.mark.long)])
@pytest.mark.server(max_worker_processes=110)
def test_after_a_restart_all_databases_start_within_5_seconds(stage, note, count):
    for name in create_databases(stage.pg, count):
        stage.pg.execute("SELECT outbox.emit('t', '{}')", dbname=name)
    stage.pg.stop()
    began = time.monotonic()
    stage.pg.start()
    wait_until(lambda: len(stage.pg.pids("outbox_relay lane")) == count, 5)
    note(f"{count} lanes ran {time.monotonic() - began:.1f} s after the server's start")


@pytest.mark.core
def test_a_commit_wakes_only_the_lanes_that_can_want_its_events(make_server):
    def filtered():
        return pg.value("SELECT filtered FROM outbox.stats() WHERE relay = 'r1'")

    def emit(event_type, calls):
        pg.execute("SELECT outbox.emit(%s, '{}')", (event_type,))
        wait_until(lambda: pg.value("SELECT count(*) FROM sunk") == calls)

    pg = make_server(outbox_relay__poll_interval_min="1min", outbox_relay__poll_interval_max="1min").start()
    pg.execute("CREATE EXTENSION outbox_relay")
    create_sinks(pg, 2)
    emit("e0", 1)
    wait_until(lambda: filtered() == 1)
    for calls in range(2, 7):
        emit("e0", calls)
    assert filtered() == 1
    emit("e1", 7)
    wait_until(lambda: filtered() == 6)
    pg.execute("SELECT outbox.alter_relay('r1', '{\"event_types\": \"e*\"}')")
    emit("e0", 9)
    emit("e0", 11)


def test_a_backfill_continues_when_its_webhook_is_resumed(make_server, receiver):
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    pg.execute("CREATE EXTENSION outbox_relay;" + OLD_ROWS.format(200))
    create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    job = jobs.backfill(pg, "old", webhook="a")
    jobs.wait(pg, job, "detail ~ 'catch up'")
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    jobs.wait(pg, job, timeout=30)


def test_a_backfill_that_waits_for_a_paused_relay_sleeps(stage):
    pg = stage.pg
    pg.execute(OLD_ROWS.format(1000))
    stage.pause()
    job = jobs.backfill(pg, "old")
    jobs.wait(pg, job, "detail ~ 'catch up'")
    last_transaction = "SELECT state_change FROM pg_stat_activity WHERE backend_type = 'outbox_relay jobs' AND state = 'idle'"
    seen = set()
    for _ in range(20):
        seen.update(pg.execute(last_transaction))
        time.sleep(0.1)
    assert 1 <= len(seen) <= 3      # any signal wakes it once
    pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    jobs.wait(pg, job, timeout=30)
