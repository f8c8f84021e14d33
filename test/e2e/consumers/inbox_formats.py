"""An inbox reads JSON as other producers encode and label it."""

import gzip
import json
import zlib

import kombu
import pytest

from harness import handlers
from harness.handlers import create_inbox, wait_inbox
from harness.memory import PeakMemory


@pytest.fixture
def pg(stage):
    stage.pg.execute(handlers.SCHEMA)
    return stage.pg


def handled(pg, field):
    return [value for value, in pg.execute("SELECT event -> %s FROM app.handled ORDER BY place", (field,))]


def dead(pg):
    return [error for error, in pg.execute("SELECT last_error FROM outbox.inbox_parked ORDER BY id")]


@pytest.mark.core
def test_an_explicit_id_beats_the_one_of_a_detected_format(stage, pg, publish):
    envelope, cloud_event = {"event_id": 18, "event_type": "t", "payload": {}}, {"specversion": "1.0", "id": "18", "type": "t"}
    for _ in range(2):
        for uid in "abc":
            publish(envelope | {"uid": uid})
            publish(cloud_event | {"uid": uid.upper()})
            publish([envelope, envelope], headers={"uid": uid + "!"})
        publish(envelope)
    create_inbox(pg, stage.queue, id_path="uid", id_header="uid")
    wait_inbox(pg, "(handled, duplicates) = (13, 13)", 10)


def test_an_id_in_a_header_is_found_and_a_handler_can_get_the_headers(stage, pg, publish):
    headers = [{"X-Message-Id": "a", "retry": True, "n": 7}, {"eventId": "b"}, {"id": "c"}]
    for each in headers:
        publish({}, headers=each)
    create_inbox(pg, stage.queue, include_headers=True)
    wait_inbox(pg, "(handled, dead) = (2, 1)", 10)
    pg.execute("""SELECT outbox.alter_inbox('in', '{"id_header": "ID"}'), outbox.resend('inbox', 'in')""")
    wait_inbox(pg, "(handled, dead) = (3, 0)", 10)
    assert handled(pg, "event_id") == ["a", "b", "c"]
    assert handled(pg, "headers") == [{"X-Message-Id": "a", "retry": "true", "n": "7"}, *headers[1:]]


def test_compressed_and_differently_encoded_json_is_read(stage, pg, publish):
    text = '{"text": "é"}'
    bodies = [(gzip.compress(text.encode()), {"content_encoding": "gzip"}),
              (gzip.compress(text[:5].encode()) + gzip.compress(text[5:].encode()), {"content_encoding": "gzip:UTF-8"}),
              (zlib.compress(text.encode(), 9), {"content_encoding": "deflate"}),
              (text.encode("utf-8-sig"), {}),
              (text.encode("latin-1"), {"content_type": "application/json; charset=ISO-8859-1"}),
              (text.encode(), {"content_encoding": "ISO-8859-1"})]
    for number, (body, properties) in enumerate(bodies):
        publish(body, message_id=str(number), **properties)
    with kombu.Connection(stage.broker.url()) as connection:
        connection.Producer().publish(json.loads(text), routing_key=stage.queue, compression="gzip", message_id="kombu")
    create_inbox(pg, stage.queue)
    wait_inbox(pg, "handled = 7", 10)
    assert handled(pg, "payload") == [json.loads(text)] * 7 and handled(pg, "headers") == [None] * 7


@pytest.mark.server(outbox_relay__max_message_size="1MB")
def test_a_message_that_would_expand_too_far_is_dead_in_little_memory(stage, pg, publish):
    create_inbox(pg, stage.queue, include_headers=True)
    wait_inbox(pg, "state = 'idle'")
    memory = PeakMemory(pg.value("SELECT pid FROM outbox.inbox_stats()"))
    batch = "[" + ",".join(f'{{"event_id": {number}, "event_type": "t", "payload": 1e131071}}' for number in range(1000)) + "]"
    publish(batch.encode())
    publish(b"[" + b"1e-16000," * 50_000 + b"1]", message_id="1")
    publish(batch.replace("1e131071", "1").encode(), headers={"large": "x" * 100_000})
    publish(gzip.compress(b" " * 200_000_000), message_id="2")
    publish(gzip.compress(b"{}")[:-4], message_id="3")
    publish(b"\x28\xb5\x2f\xfd", message_id="4", content_encoding="zstd")
    publish(gzip.compress(b"[" + b"1," * 500_000 + b"1]"), message_id="5")
    for number in range(100):
        publish(b'["1e999999999", 1e131071, 1e131071, 1e131071, 1e131071, 1e131071]', message_id=f"allowed {number}")
    wait_inbox(pg, "(dead, handled) = (7, 100)")
    expected = ["too many digits", "too many digits", "exceed four times", "decompressed message exceeds", "incomplete", "zstd",
                "300000 values"]
    assert [part in error for part, error in zip(expected, dead(pg))] == [True] * 7, dead(pg)
    assert memory.finish() < 60 << 20
