"""Headers, sizes and queues that brokers treat specially. `bash test/run rabbitmq4` repeats these on RabbitMQ 4."""

import json

import psycopg
import pytest

from harness.consumer import read_queue
from harness.parked import alter, parked, wait_parked
from harness.proxy import Proxy
from harness.waiting import wait_until

EMIT = "SELECT outbox.emit('t', '{}', headers => %s)"


@pytest.fixture
def channel(broker):
    with broker.connect() as connection:
        yield connection.channel()
    broker.delete(queues=["stream", "work", "work.dlq"], exchanges=["work.dlx"])


def get(channel, queue):
    return wait_until(lambda: (got := channel.basic_get(queue))[0] and got, what=f"a message is in {queue}")


def test_headers_that_the_broker_interprets_cause_no_duplicates(stage, channel):
    stage.broker.declare("stream", **{"x-queue-type": "stream"})
    headers = json.dumps({"CC": "a@example.com", "BCC": 1, "x-stream-filter-value": 7})
    stage.pg.execute("SELECT outbox.emit('t', '{}', headers => CASE i WHEN 500 THEN %s::jsonb END)"
                     " FROM generate_series(1, 1000) AS i", (headers,))
    _, messages = stage.read(30)
    stage.wait_settled(30)
    assert len(messages) == 1000 and stage.stats()["reconnects"] == 0
    assert {"outbox-CC": "a@example.com", "outbox-BCC": 1, "x-stream-filter-value": "7"}.items() <= messages[499].headers.items()


@pytest.mark.server(connected=False)
@pytest.mark.parametrize("body", ["envelope", "batch"])
def test_a_message_that_keeps_killing_the_connection_is_dead_lettered(stage, body):
    proxy = Proxy(stage.broker.port)
    proxy.poison = b"poison"
    try:
        alter(stage, json.dumps({"body": body}))
        stage.pg.execute("SELECT outbox.emit('t', to_jsonb(CASE i WHEN 5 THEN 'poison' ELSE '' END), 'thing', i::text)"
                         " FROM generate_series(1, 9) AS i")
        stage.pg.set(outbox_relay__amqp_url=f"amqp://guest:guest@127.0.0.1:{proxy.port}/%2f")
        wait_parked(stage, 1, "last_error LIKE '%541%'")
        stage.wait_settled()
    finally:
        proxy.close()
    assert parked(stage) == [("t", "5", "dead", "unfit", 0)]
    assert len({message.event_id for message in read_queue(stage.broker, stage.queue, (), quiet=0.5)}) == 8


@pytest.mark.server(connected=False)
def test_a_broker_that_fails_on_every_message_does_not_dead_letter_them_all(stage):
    proxy = Proxy(stage.broker.port)
    proxy.poison = b"poison"
    try:
        stage.pg.execute("""SELECT outbox.emit('t', '"poison"') FROM generate_series(1, 2)""")
        stage.pg.set(outbox_relay__amqp_url=f"amqp://guest:guest@127.0.0.1:{proxy.port}/%2f")
        wait_parked(stage, 2)
    finally:
        proxy.close()
    assert [state for _, _, state, *_ in parked(stage)] == ["dead", "parked"]


def test_a_dead_letter_survives_requeues_and_its_headers_can_be_passed_on(stage, channel):
    stage.pg.execute("SELECT outbox.declare_queue('default', 'work')")
    stage.pg.execute(EMIT, ('{"tenant": "blue"}',))
    channel.basic_reject(get(channel, "work")[0].delivery_tag, requeue=False)
    for _ in range(25):
        method, properties, _ = get(channel, "work.dlq")
        channel.basic_reject(method.delivery_tag, requeue=True)
    assert "x-death" in properties.headers
    stage.pg.execute(EMIT, (json.dumps(properties.headers, default=str),))
    assert stage.pg.execute("SELECT headers FROM outbox.event") == [({"tenant": "blue"},)] * 2


def test_a_dead_letter_queue_of_version_1_0_can_be_declared_again(stage, channel):
    channel.queue_declare("work.dlq", durable=True, arguments={"x-queue-type": "quorum", "x-message-ttl": 7 * 86_400_000})
    assert set(stage.pg.value("SELECT outbox.declare_queue('default', 'work')")) == {"work", "work.dlq"}


def test_emit_refuses_what_cannot_arrive_unchanged(stage):
    with pytest.raises(psycopg.errors.ProgramLimitExceeded, match=r"max_message_size \(16777216 bytes"):
        stage.pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 17000000)))")
    for number in "1e131000", "1e-400", "9223372036854775809", "0.12345678901234567891":
        with pytest.raises(psycopg.errors.NumericValueOutOfRange):
            stage.pg.execute(EMIT, (f'{{"a": {number}}}',))
    stage.pg.execute(EMIT, ('{"a": 9223372036854775807, "b": 0.10, "c": 1e300, "d": 1764547200.123456}',))
    assert stage.read()[1][0].headers["a"] == 2**63 - 1


def test_a_cloud_event_stays_valid_and_keeps_whole_tracestate_members(stage):
    alter(stage, '{"body": "cloudevents"}')
    members = [f"k{number}={'v' * 97}" for number in range(7)]
    stage.pg.execute(f"SET LOCAL outbox_relay.traceparent = '00-{'1' * 32}-{'2' * 16}-01';"
                     f"SET LOCAL outbox_relay.tracestate = 'long={'v' * 200}, {','.join(members)}';"
                     "SELECT outbox.emit(E'a\\nb', '{}')")
    event = stage.read()[1][0].envelope
    assert (event["type"], event["tracestate"]) == ("a%0Ab", ",".join(members[:5]))


def test_a_filter_takes_up_to_ten_thousand_patterns(stage):
    patterns = [f"type.{number}" for number in range(10_000)]
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="more than 10000 patterns"):
        alter(stage, json.dumps({"event_types": [*patterns, "more"]}))
    alter(stage, json.dumps({"event_types": patterns}))
    stage.pg.execute("SELECT outbox.emit('other', '{}'), outbox.emit('type.9999', '{}')")
    stats = stage.wait_confirmed(1)
    assert stats["filtered"] == 1 and stats["memory"] < 100 * 2**20


def test_a_watched_stream_is_named_as_the_reason_for_waiting(stage, channel):
    stage.broker.declare("stream", **{"x-queue-type": "stream"})
    alter(stage, '{"watch_queues": "stream", "max_depth": 2}')
    stage.write(10)
    assert "If it is a stream" in stage.wait_state("waiting for queue")["detail"]
