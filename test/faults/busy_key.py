"""Faults while Kafka and Redis get the events of one ordering key in runs. No first copy may be lost or out of order."""

import itertools
import json
import threading
import time
from contextlib import closing, contextmanager

import pytest
from kafka.admin import NewPartitions

from harness import handlers, kafka_cluster
from harness.destinations import MockKafka, RealKafka, Redis, assert_no_attempt_used, compare_with_log, wait_relay
from harness.kafka_cluster import USER, KafkaCluster
from harness.waiting import wait_until

PAUSED = "detail ~ 'busy ordering keys are sent one event at a time'"
ON_REDIS = pytest.param("redis")
ON_KAFKA = [pytest.param("system", marks=pytest.mark.kafka), pytest.param("current", marks=[pytest.mark.kafka, pytest.mark.long])]


def on(*names):
    return pytest.mark.parametrize("destination", names, indirect=True)


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


@pytest.fixture
def destination(request, pg):
    if request.param == "redis":
        opened = Redis(pg.directory)
        opened.client.config_set("appendfsync", "no")
    else:
        kafka_cluster.use_librdkafka(pg, request.param)
        opened = RealKafka(request.getfixturevalue("real_kafka"))
    with closing(opened):
        yield opened
        pg.stop()


@contextmanager
def busy(pg):
    """Commits 50 events of one key at a time. The block begins when they flow."""
    def write():
        with pg.connect() as session:
            while not done.wait(0.05):
                session.execute("SELECT count(outbox.emit('t', '{}', 'thing', '1')) FROM generate_series(1, 50)")

    done, writer = threading.Event(), threading.Thread(target=write)
    writer.start()
    try:
        wait_relay(pg, "confirmed > 200")
        yield
    finally:
        done.set()
        writer.join()


def emit_stretches(pg, *stretches):
    """One transaction on one key. A stretch is a number of events, the size of their payload and the suffix of their route."""
    with pg.connect(autocommit=False) as session:
        for count, size, suffix in stretches:
            session.execute("""SELECT count(outbox.emit('t', to_jsonb(repeat('x', %s)), 'thing', '1',
                                                        headers => jsonb_build_object('suffix', %s::text)))
                                 FROM generate_series(1, %s::int)""", (size, suffix, count))


def ids_at(destination, route):
    return [int(json.loads(record.body)["id"]) for record in destination.read(route)]


def transactions(redis):
    return redis.client.info("commandstats").get("cmdstat_exec", {"calls": 0})["calls"]


def logged_ids(pg):
    return [number for number, in pg.execute("SELECT id FROM outbox.event ORDER BY id")]


@on(ON_REDIS, *ON_KAFKA)
def test_a_backlog_on_few_keys_arrives_once_and_in_order(pg, destination, note):
    destination.attach(pg)
    handlers.emit(pg, 3, 3000)
    note(result := compare_with_log(pg, destination))
    assert result.duplicates == 0 and pg.value("SELECT (published, republished) = (9000, 0) FROM outbox.stats()")


@on(ON_REDIS)
@pytest.mark.core
def test_redis_gets_a_transaction_per_run(pg, destination):
    destination.attach(pg)
    handlers.emit(pg, 1, 5000)
    compare_with_log(pg, destination)
    assert 5 <= transactions(destination) < 50


@on(ON_REDIS)
@pytest.mark.parametrize("missing", ["-multi", "-exec"])
def test_a_redis_user_without_transactions_sends_single_events_and_is_told_why(pg, destination, missing):
    destination.client.execute_command("ACL SETUSER", USER, missing)
    destination.attach(pg)
    handlers.emit(pg, 1, 500)
    wait_relay(pg, PAUSED + r" AND detail ~ 'needs \+multi, \+exec'")
    assert compare_with_log(pg, destination).duplicates == 0
    assert pg.value("SELECT last_error IS NULL AND reconnects = 0 FROM outbox.stats()")


@on(ON_REDIS)
def test_a_later_grant_of_transactions_needs_no_reconnect(pg, destination):
    destination.client.execute_command("ACL SETUSER", USER, "-multi")
    destination.attach(pg)
    with busy(pg):
        wait_relay(pg, PAUSED)
        destination.client.execute_command("ACL SETUSER", USER, "+multi")
        wait_until(lambda: transactions(destination) > 0, 30)
    assert compare_with_log(pg, destination).duplicates == 0
    assert pg.value("SELECT (republished, reconnects, detail IS NULL) = (0, 0, true) FROM outbox.stats()")


@on(ON_REDIS, *ON_KAFKA)
def test_a_timeout_keeps_the_order(pg, destination, note):
    destination.attach(pg, confirm_timeout="2s")
    with busy(pg), destination.frozen():
        wait_relay(pg, "state IN ('backing off', 'connecting')")
    note(compare_with_log(pg, destination))
    assert_no_attempt_used(pg)


@on(ON_REDIS, *ON_KAFKA)
def test_a_permission_that_is_revoked_and_restored_keeps_the_order(pg, destination, note):
    destination.attach(pg)
    with busy(pg), destination.denying(destination.route):
        wait_relay(pg, "parked > 0")
    note(result := compare_with_log(pg, destination))
    assert result.duplicates == 0


@on(ON_REDIS)
@pytest.mark.parametrize("fault, repair", [("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
                                           (f"ACL SETUSER {USER} -@all", f"ACL SETUSER {USER} +@all")], ids=["full", "denied"])
def test_a_fault_of_redis_that_passes_within_a_run_keeps_the_order(pg, destination, fault, repair, note):
    def flickers_within_a_run():
        before = transactions(destination)
        handlers.emit(pg, 1, 10_000)
        wait_until(lambda: transactions(destination) > before, interval=0)
        for command in (fault, repair) * 200:
            destination.client.execute_command(*command.split())
        return destination.client.info("errorstats")

    destination.attach(pg)
    wait_until(flickers_within_a_run, 60)
    note(compare_with_log(pg, destination))


@on(ON_REDIS, *ON_KAFKA)
@pytest.mark.parametrize("before", [1, 700], ids=["first of a run", "within a run"])
def test_an_oversized_event_is_dead_and_the_others_keep_their_order(pg, destination, before, note):
    if isinstance(destination, Redis):
        destination.limit_size(2 ** 20)
    destination.attach(pg)
    emit_stretches(pg, (before, 10, ""), (1, 1_200_000, ""), (700, 10, ""))
    wait_relay(pg, "(backlog, parked, dead) = (0, 0, 1)")
    expected = logged_ids(pg)
    assert expected.pop(before) == pg.value("SELECT id FROM outbox.parked")
    assert ids_at(destination, destination.route) == expected
    note(f"{len(expected)} events once and in order, 1 dead")


@on(*ON_KAFKA)
def test_a_topic_that_takes_only_small_batches_gets_every_event_and_the_lane_says_why_it_is_slow(pg, destination):
    destination.route += ".small"
    destination.create_topic(destination.route, {"max.message.bytes": "20000"})
    destination.attach(pg)
    emit_stretches(pg, (300, 5000, ""))
    wait_relay(pg, PAUSED + " AND detail ~ 'too large'")
    assert compare_with_log(pg, destination).duplicates == 0


@pytest.fixture
def slow_kafka(pg):
    """It takes three events of 5 kB per request, and 30 ms for each request."""
    with closing(MockKafka()) as kafka:
        kafka.gateway.produce_error = lambda request: time.sleep(0.03) or 0
        kafka.attach(pg, {"batch_size": 16384}, confirm_timeout="3s")
        emit_stretches(pg, (500, 5000, ""))
        wait_relay(pg, "in_flight > 100")
        yield kafka
        pg.stop()


def test_a_run_may_outlast_confirm_timeout_while_kafka_confirms_it(pg, slow_kafka):
    assert compare_with_log(pg, slow_kafka).duplicates == 0
    assert pg.value("SELECT reconnects FROM outbox.stats()") == 0


@pytest.mark.deadline
def test_a_clean_restart_within_a_long_run_duplicates_nothing(pg, slow_kafka):
    pg.stop()
    assert len(slow_kafka.read(slow_kafka.route)) < 500
    slow_kafka.gateway.produce_error = lambda request: 0
    pg.start()
    assert compare_with_log(pg, slow_kafka).duplicates == 0


@on(*ON_KAFKA)
def test_a_key_moves_only_once_when_its_topic_gets_more_partitions(pg, destination):
    def partitions():
        records = sorted(destination.read(destination.route), key=lambda record: json.loads(record.body)["id"])
        return [partition for partition, _ in itertools.groupby(record.partition for record in records)]

    destination.attach(pg)
    handlers.emit(pg, 1)
    time.sleep(3)       # the two producers then refresh their metadata at different times
    with busy(pg), destination.cluster.admin() as admin:
        admin.create_partitions({destination.route: NewPartitions(7)})
        wait_until(lambda: len(partitions()) > 1, 30, interval=1)
        time.sleep(4)
    wait_relay(pg, "(backlog, parked) = (0, 0)")
    assert len(partitions()) == 2


def check_that_the_key_waits_for_its_other_route(pg, destination, unavailable):
    destination.attach(pg)
    with unavailable:
        emit_stretches(pg, (300, 10, ""), (300, 10, destination.suffix), (300, 10, ""))
        wait_relay(pg, "(confirmed, parked) = (300, 600)")
        assert ids_at(destination, destination.route) == logged_ids(pg)[:300]
    wait_relay(pg, "(backlog, parked, dead) = (0, 0, 0)")
    ids = logged_ids(pg)
    assert ids_at(destination, destination.route) == ids[:300] + ids[600:]
    assert ids_at(destination, destination.other_route) == ids[300:600]


@on(ON_REDIS)
def test_a_key_of_another_type_holds_back_the_later_events(pg, destination):
    @contextmanager
    def other_type():
        destination.client.set(destination.other_route, "text")
        yield
        destination.client.delete(destination.other_route)

    check_that_the_key_waits_for_its_other_route(pg, destination, other_type())


@on(*ON_KAFKA)
def test_a_missing_topic_holds_back_the_later_events(pg, destination):
    @contextmanager
    def missing():
        yield
        destination.create_topic(destination.other_route)

    with destination.without_automatic_creation():
        check_that_the_key_waits_for_its_other_route(pg, destination, missing())


@pytest.mark.kafka
@pytest.mark.long
@pytest.mark.parametrize("library", ["system", "current"])
def test_killed_leaders_keep_the_order(pg, workdir, library, note):
    kafka_cluster.use_librdkafka(pg, library)
    with closing(KafkaCluster(workdir / f"kafka.{pg.port}", size=3)) as cluster:
        kafka = RealKafka(cluster.start())
        kafka.attach(pg)
        with busy(pg):
            partition = kafka.read(kafka.route)[0].partition
            for _ in range(3):
                cluster.nodes[cluster.wait_in_sync(kafka.route)[partition]["leader"]].kill()
                written = pg.value("SELECT count(*) FROM outbox.event")
                wait_relay(pg, f"confirmed > {written} + 500", 120)     # through the new leader
                cluster.start()
        note(compare_with_log(pg, kafka))
        assert_no_attempt_used(pg)
        pg.stop()
