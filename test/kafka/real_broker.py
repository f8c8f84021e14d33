"""What only a real Kafka shows. faults/conformance.py also runs on it."""

import threading
import time
from contextlib import closing, contextmanager

import pytest
from kafka.admin import ConfigResource, ConfigResourceType
from kafka.partitioner import murmur2

from harness import handlers, kafka_cluster
from harness.destinations import RealKafka, assert_no_attempt_used, compare_with_log, wait_relay
from harness.kafka_cluster import MAX_REQUEST, SCRAM_PASSWORD, SCRAM_USER, KafkaCluster
from harness.waiting import wait_until

pytestmark = pytest.mark.kafka
LIBRARIES = pytest.mark.parametrize("library", ["system", "current"])


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


@pytest.fixture
def kafka(pg, real_kafka):
    with closing(RealKafka(real_kafka)) as destination:
        yield destination
        pg.stop()


@contextmanager
def writing(pg, suffix):
    """Commits an event every two milliseconds. suffix() completes its topic, which is also part of its key."""
    def write():
        with pg.connect() as session:
            for number in range(10_000_000):
                if done.wait(0.002):
                    return
                session.execute("SELECT outbox.emit('t', '{}', 'thing', %(topic)s::text || ' ' || %(key)s::text,"
                                " headers => jsonb_build_object('suffix', %(topic)s::text))",
                                {"topic": suffix(), "key": number % 50})

    done, writer = threading.Event(), threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        done.set()
        writer.join()


def test_records_are_partitioned_as_by_the_java_client_and_compressed(pg, kafka):
    kafka.attach(pg, {"compression.type": "gzip"})
    handlers.emit(pg, 200)
    wait_relay(pg, "confirmed = 200")
    assert {record.key: record.partition for record in kafka.read(kafka.route)} == {
        str(key): (murmur2(b"%d" % key) & 0x7FFFFFFF) % 4 for key in range(1, 201)}


def test_tls_checks_the_authority_and_presents_a_certificate(pg, kafka, real_kafka):
    client = real_kafka.authority.issue("client", "DNS:client")
    kafka.attach(pg, {"host": real_kafka.address("TLS"), "tls": "on",
                      "tls_cert_file": client.cert_file, "tls_key_file": client.key_file})
    handlers.emit(pg, 10, 10)
    wait_relay(pg, "last_error ~ 'certificate verify failed' AND confirmed = 0")
    pg.execute(f"ALTER SERVER d OPTIONS (ADD tls_ca_file '{real_kafka.authority.ca_file}')")
    assert compare_with_log(pg, kafka).duplicates == 0


@LIBRARIES
@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_scram_works_or_the_error_names_the_library_version(pg, kafka, library, mechanism, note):
    kafka_cluster.use_librdkafka(pg, library)
    kafka.attach(pg, {"sasl_mechanism": mechanism}, user=SCRAM_USER, password=SCRAM_PASSWORD)
    handlers.emit(pg, 10)
    too_old = "last_error ~ 'SCRAM needs librdkafka 2.6.1 or later, and this is (1|2\\.[0-6])\\.'"
    wait_relay(pg, "confirmed = 10" + (f" OR {too_old}" if library == "system" else ""), 20)
    note(pg.value("SELECT coalesce(last_error, 'logged in') FROM outbox.stats()"))


@LIBRARIES
def test_a_compacted_topic_kills_only_the_events_without_a_key(pg, kafka, library):
    kafka_cluster.use_librdkafka(pg, library)
    kafka.create_topic(kafka.route + ".compacted", {"cleanup.policy": "compact"})
    kafka.attach(pg, routing_key=kafka.route + ".compacted")
    pg.execute("SELECT outbox.emit('t', '{}', 'thing', CASE WHEN i % 5 > 0 THEN i::text END) FROM generate_series(1, 1000) AS i")
    wait_relay(pg, "(backlog, parked, dead) = (0, 0, 200)")
    assert sorted(int(record.key) for record in kafka.read(kafka.route + ".compacted")) == [i for i in range(1000) if i % 5]
    assert pg.value("SELECT reconnects FROM outbox.stats()") == 0


@LIBRARIES
@pytest.mark.parametrize("size, error", [(1_200_000, "too large"), (MAX_REQUEST, "repeatedly closed the connection")])
def test_an_event_above_a_limit_of_the_broker_is_dead_and_the_others_arrive(pg, kafka, size, error, library):
    kafka_cluster.use_librdkafka(pg, library)
    kafka.attach(pg)
    pg.execute(f"SELECT outbox.emit('t', to_jsonb(repeat('x', (i = 20)::int * {size})), 'thing', i::text)"
               " FROM generate_series(1, 40) AS i")
    wait_relay(pg, "(backlog, parked, dead) = (0, 0, 1)")
    assert error in pg.value("SELECT last_error FROM outbox.parked")
    assert {int(record.key) for record in kafka.read(kafka.route)} == set(range(1, 41)) - {20}


def test_a_wrong_advertised_listener_is_named(pg, kafka, real_kafka):
    kafka.needs_login = False
    kafka.attach(pg, {"host": real_kafka.address("WRONG")})
    handlers.emit(pg, 1)
    wait_relay(pg, f"concat(detail, last_error) ~ '127.0.0.1:{real_kafka.nodes[0].ports['unused']}'", 30)


def test_without_automatic_creation_the_events_of_a_missing_topic_wait_for_it(pg, kafka):
    with kafka.without_automatic_creation():
        kafka.attach(pg, routing_key=kafka.route + ".late")
        handlers.emit(pg, 5, 4)
        wait_relay(pg, "parked = 20")
        kafka.create_topic(kafka.route + ".late")
        assert compare_with_log(pg, kafka, kafka.route + ".late").duplicates == 0


def fill_new_topics(pg, kafka, count, pause):
    """Each topic gets its first events while it is being created. Returns their names."""
    current = [0]
    with writing(pg, lambda: f".{current[0]}"):
        for current[0] in range(count):
            wait_until(lambda: pg.value("SELECT count(*) >= 10 FROM outbox.event WHERE headers ->> 'suffix' = %s",
                                        (f".{current[0]}",)))
            time.sleep(pause)
    return [f"{kafka.route}.{number}" for number in range(count)]


@LIBRARIES
def test_topics_that_are_created_automatically_under_load_lose_nothing(pg, kafka, library, note):
    kafka_cluster.use_librdkafka(pg, library)
    kafka.attach(pg)
    note(compare_with_log(pg, kafka, *fill_new_topics(pg, kafka, 40, 0.15)))


@pytest.fixture
def three_brokers(pg, workdir):
    with closing(KafkaCluster(workdir / f"kafka.{pg.port}", size=3)) as cluster:
        yield RealKafka(cluster.start())
        pg.stop()


@pytest.mark.long
def test_health_reports_a_topic_that_confirms_with_one_replica(pg, three_brokers):
    def wait_problems(*details):
        wait_until(lambda: pg.execute("SELECT detail FROM outbox.problems()") == [(detail,) for detail in details], 60)

    topic = three_brokers.other_route
    three_brokers.create_topic(topic, {"min.insync.replicas": "1"})
    three_brokers.attach(pg)
    handlers.emit(pg, 5)
    pg.execute("""SELECT outbox.emit('t', '{}', headers => '{"suffix": ".other"}')""")
    wait_problems(f'topic "{topic}" has min.insync.replicas 1 (needs 2)')
    with three_brokers.cluster.admin() as admin:
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, {"min.insync.replicas": "2"})])
    wait_problems()


@pytest.mark.long
def test_200_new_topics_on_three_brokers_lose_nothing(pg, three_brokers, note):
    three_brokers.attach(pg)
    note(compare_with_log(pg, three_brokers, *fill_new_topics(pg, three_brokers, 200, 0.4)))


@pytest.mark.long
def test_20_killed_leaders_lose_and_reorder_nothing(pg, three_brokers, note):
    cluster, topic = three_brokers.cluster, three_brokers.route
    three_brokers.attach(pg)
    with writing(pg, lambda: ""):
        for turn in range(20):
            leader = cluster.wait_in_sync(topic)[turn % 4]["leader"]
            cluster.nodes[leader].kill()
            written = pg.value("SELECT count(*) FROM outbox.event")
            wait_relay(pg, f"confirmed > {written} + 500 AND backlog < 500", 120)   # through the new leader
            cluster.start()
            cluster.wait_in_sync(topic)
    note(compare_with_log(pg, three_brokers))
    assert_no_attempt_used(pg)
