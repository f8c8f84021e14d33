"""What a relay guarantees with every protocol. A new protocol adds itself to DESTINATIONS."""

import json
import time
from contextlib import closing

import pytest

from harness import handlers, kafka_cluster
from harness.destinations import Amqp, MockKafka, RealKafka, Redis, assert_no_attempt_used, compare_with_log, wait_relay
from harness.sqs import Sqs
from harness.waiting import wait_until


def with_current_librdkafka(fixture):
    kafka_cluster.use_librdkafka(fixture("pg"), "current")
    return RealKafka(fixture("real_kafka"))


DESTINATIONS = {
    "amqp": lambda fixture: Amqp(fixture("broker")),
    "kafka": lambda fixture: MockKafka(),
    "redis": lambda fixture: Redis(fixture("pg").directory),
    "real kafka": lambda fixture: RealKafka(fixture("real_kafka")),
    "current librdkafka": with_current_librdkafka,
    "sqs": lambda fixture: Sqs(fixture("moto"), fifo=False),
    "sqs fifo": lambda fixture: Sqs(fixture("moto")),
}
MARKS = {"real kafka": pytest.mark.kafka, "current librdkafka": [pytest.mark.kafka, pytest.mark.long], "sqs": pytest.mark.long}
RECORDED = "SELECT id FROM outbox.events('r') WHERE processed_at IS NOT NULL"
MAX_IN_FLIGHT = 60      # G6: a lost connection duplicates at most these. It is fewer than the keys of a backlog.


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


@pytest.fixture(params=[pytest.param(name, marks=MARKS.get(name, ())) for name in DESTINATIONS])
def destination(request, pg):
    with closing(DESTINATIONS[request.param](request.getfixturevalue)) as opened:
        yield opened
        pg.stop()


@pytest.fixture
def judge(pg, destination, note):
    def count_duplicates(*other_routes):
        result = compare_with_log(pg, destination, *other_routes)
        note(result)
        return result.duplicates

    return count_duplicates


def start_draining(pg, destination, **options):
    events = 100 * destination.events_per_key
    destination.attach(pg, max_rate=events // 3, max_in_flight=MAX_IN_FLIGHT, **options)
    handlers.emit(pg, 100, destination.events_per_key)
    wait_relay(pg, f"confirmed > {events // 30}")


@pytest.mark.parametrize("options", [{"lanes": 2}, {"ordering": "pipelined"}], ids=["lanes", "pipelined"])
@pytest.mark.core("kafka-lanes", "redis-lanes", "sqs fifo-lanes")
def test_committed_events_arrive_once_and_in_order(pg, destination, judge, options):
    destination.attach(pg, **options)
    pg.execute("BEGIN; SELECT outbox.emit('t', '{}'); ROLLBACK")
    with pg.connect(autocommit=False) as late:
        late.execute("SELECT outbox.emit('t', '{}', 'thing', 'late')")
        handlers.emit(pg, 100, destination.events_per_key)
        wait_relay(pg, "confirmed > 0")
    assert judge() == 0


@pytest.mark.core("redis")
def test_an_outage_loses_nothing_and_uses_no_attempts(pg, destination, judge):
    start_draining(pg, destination)
    with destination.down():
        handlers.emit(pg, 100)
        wait_relay(pg, "state IN ('backing off', 'connecting')")
    assert judge() <= MAX_IN_FLIGHT
    assert_no_attempt_used(pg)


def test_a_silent_broker_confirms_nothing(pg, destination, judge):
    """A broker that is still working through the abandoned requests can miss the short timeout again. But a lane may
    give up a connection only after it has waited for the whole timeout, so the clock limits how often that happens."""
    timeout, started = destination.answers_within, time.monotonic()
    start_draining(pg, destination, confirm_timeout=f"{timeout}s")
    with destination.frozen():
        handlers.emit(pg, 100)
        wait_relay(pg, "state IN ('backing off', 'connecting') AND backlog >= 100")
    wait_relay(pg, "backlog = 0", 120)
    reconnects = pg.value("SELECT reconnects FROM outbox.stats()")
    assert reconnects <= (time.monotonic() - started) // timeout
    assert judge() <= MAX_IN_FLIGHT * reconnects
    assert_no_attempt_used(pg)


def test_a_rejected_route_is_parked_while_others_flow(pg, destination, judge):
    destination.attach(pg)
    with destination.rejecting(destination.other_route):
        pg.execute("""SELECT outbox.emit('t', '{}', 'thing', 'k' || mod(i, 5), headers => jsonb_build_object('suffix', %s::text))
                        FROM generate_series(1, 50) AS i""", (destination.suffix,))
        handlers.emit(pg, 20, destination.events_per_key)
        wait_relay(pg, f"(confirmed, parked) = ({20 * destination.events_per_key}, 50)")
    assert judge(destination.other_route) == 0


def test_an_oversized_message_is_dead_until_the_limit_is_raised(pg, destination, judge):
    pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 200000)), 'thing', 'large')")
    handlers.emit(pg, 10, 10)
    pg.set(outbox_relay__max_message_size="100kB")
    destination.attach(pg, start="beginning")
    wait_relay(pg, "(confirmed, dead) = (100, 1)")
    pg.set(outbox_relay__max_message_size="1MB")
    pg.execute("SELECT outbox.resend('relay', 'r')")
    assert judge() == 0


def test_a_resent_dead_letter_says_that_it_is_late(pg, destination):
    pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', size)), 'thing', '1') FROM unnest('{200000, 1}'::int[]) AS size")
    pg.set(outbox_relay__max_message_size="100kB")
    destination.attach(pg, start="beginning")
    wait_relay(pg, "(confirmed, dead) = (1, 1)")
    pg.set(outbox_relay__max_message_size="1MB")
    pg.execute("SELECT outbox.resend('relay', 'r')")
    wait_relay(pg, "confirmed = 2")
    records = sorted(destination.read(destination.route), key=lambda record: len(record.body))
    newer, resent = (json.loads(record.fields.get("outbox-headers", "null")) or record.fields for record in records)
    assert "outbox-late" not in newer and resent["outbox-late"] in (True, "true")


def test_a_wrong_password_is_reported_but_not_shown(pg, destination, judge):
    destination.attach(pg, password="hunter2")
    handlers.emit(pg, 10, 10)
    wait_relay(pg, f"last_error ~ '{destination.login_error}' AND backlog = 100")
    assert "hunter2" not in pg.psql("-c", "SELECT outbox.stats(), outbox.health(), outbox.metrics()") + pg.log_text()
    pg.execute(f"ALTER USER MAPPING FOR PUBLIC SERVER d OPTIONS (SET password '{destination.password}')")
    assert judge() == 0


def test_a_database_crash_loses_nothing_and_repeats_nothing_that_was_recorded(pg, destination, note):
    start_draining(pg, destination)
    recorded = wait_until(lambda: {number for number, in pg.execute(RECORDED)}, 30, "progress is recorded")
    pg.execute("CHECKPOINT")        # a lane does not wait for the flush of its records
    pg.crash()
    pg.start()
    result = compare_with_log(pg, destination)
    note(result)
    assert result.duplicated_ids & recorded == set()
    assert result.duplicates == len(result.duplicated_ids)      # one crash makes one more copy at most


@pytest.mark.deadline
def test_shutdown_does_not_wait_for_a_frozen_broker(pg, destination, judge, note):
    start_draining(pg, destination)
    with destination.frozen():
        # A lane that waits for the reply to Redis's MULTI sends nothing more.
        wait_relay(pg, "claimed > 50" if destination.protocol == "redis" else "in_flight > 50")
        started = time.monotonic()
        pg.stop(timeout=5)
        note(f"stopped in {time.monotonic() - started:.1f} s")
    pg.start()
    assert judge() <= MAX_IN_FLIGHT
