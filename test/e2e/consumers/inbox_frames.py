"""No frame from a broker, and no end of an inbox's sender, stops the server or the messages behind it."""

import json
import os
import random
import signal
import socket
import struct
import threading
from contextlib import closing, suppress

import pika
import pytest
from pika import spec
from pika.frame import Method, decode_frame

from harness import handlers, processes, seeds
from harness.handlers import assert_exact, create_inbox, emit, wait_inbox
from harness.waiting import wait_until

METHOD, HEADER, BODY = 1, 2, 3
HAS_HEADERS, HAS_ID = 1 << 13, 1 << 7


@pytest.fixture
def pg(stage):
    stage.pg.execute(handlers.SCHEMA)
    return stage.pg


def dead_letters(pg):
    return pg.execute("SELECT convert_from(body, 'UTF8'), last_error FROM outbox.inbox_parked WHERE state = 'dead' ORDER BY id")


@pytest.mark.core
def test_a_header_that_the_broker_has_made_larger_than_a_frame_is_handled(stage, pg):
    """Each pass through a retry queue adds to the header x-death."""
    with stage.broker.connect() as connection:
        channel = connection.channel()
        channel.queue_declare("work", durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 2})
        channel.queue_declare("retry", exclusive=True,
                              arguments={"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"})
        try:
            channel.basic_publish("", "retry", '{"n": 1}', pika.BasicProperties(message_id="1", headers={"trace": "x" * 131_000}))
            wait_until(lambda: channel.queue_declare("work", passive=True).method.message_count == 1)
            for number in range(2, 22):
                channel.basic_publish("", "work", json.dumps({"n": number}), pika.BasicProperties(message_id=str(number)))
            create_inbox(pg, "work", include_headers=True)
            handlers.wait_calls(pg, 21, 20)
            assert_exact(pg, 21)
            assert pg.value("SELECT length(event #>> '{headers,trace}') FROM app.handled WHERE n = 1") == 131_000
            assert pg.execute("SELECT last_error FROM outbox.inbox_stats()") == [(None,)]
        finally:
            channel.queue_delete("work")


def test_a_sender_that_crashes_under_load_restarts_no_backend(stage, pg, note):
    def sender():
        return processes.senders(pg.value("SELECT pid FROM outbox.inbox_stats()"))

    pg.provoked.append("the sender process was terminated by signal 11")
    create_inbox(pg, stage.queue)
    wait_inbox(pg, "state = 'idle'")
    worker = pg.value("SELECT pid FROM outbox.inbox_stats()")
    with pg.connect() as session:
        for turn in range(3):
            emit(pg, 100, 30, first=1 + 30 * turn)
            wait_until(lambda: handlers.calls(pg) > 3000 * turn, 60, interval=0.005)
            os.kill(wait_until(sender)[0], signal.SIGSEGV)
        assert_exact(pg, 9000)
        assert session.execute("SELECT pid FROM outbox.inbox_stats()").fetchall() == [(worker,)]
    assert "the sender process was terminated by signal 11" in pg.log_text()
    note(f"3 crashes, 9,000 messages handled once, {pg.value('SELECT duplicates FROM outbox.inbox_stats()')} duplicates dropped")


def frame(kind, payload, channel=1):
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def nested(levels, kind):
    """A table with one entry, in which arrays or tables are nested."""
    name = b"" if kind == b"A" else b"\x01a"
    step = len(name) + 5
    return b"\x01a" + b"".join(kind + struct.pack(">I", level * step) + (name if level else b"")
                               for level in reversed(range(levels)))


def with_table(header, table):
    """A content header with other headers, and only the message ID of its properties."""
    name = decode_frame(header)[1].properties.message_id.encode()
    return frame(HEADER, header[7:19] + struct.pack(">HI", HAS_HEADERS | HAS_ID, len(table)) + table + bytes([len(name)]) + name)


def long_text(size):
    return b"\x01aS" + struct.pack(">I", size) + b"x" * size


# Each replaces a content header. After the first kind the message is as good as any, and after the second it is a dead letter.
HARMLESS = [lambda rng, header: with_table(header, long_text(rng.randrange(131_072, 1_000_000))),
            lambda rng, header: with_table(header, nested(rng.randrange(101, 100_000), rng.choice((b"A", b"F"))))]
UNREADABLE = [lambda rng, header: with_table(header, long_text(rng.randrange(1_100_000, 5_000_000))),
              lambda rng, header: with_table(header, long_text(100)[:rng.randrange(1, 100)]),
              lambda rng, header: frame(HEADER, header[7:rng.randrange(19, 22)])]
# The connection cannot go on after these.
BROKEN = [lambda rng, header: frame(HEADER, header[7:rng.randrange(7, 19)]),
          lambda rng, header: frame(METHOD, b"\0\x3c\0"[:rng.randrange(4)]),
          lambda rng, header: frame(METHOD, b"\0\x32\0\x0a\0\0\0\0"
                                    + struct.pack(">I", len(table := nested(rng.choice((1500, 25_000)), b"A"))) + table[:-1]),
          lambda rng, header: header + frame(BODY, bytes(rng.choice((200_000, 2_000_000)))),
          lambda rng, header: header + header,
          lambda rng, header: header[:rng.randrange(8, len(header))] + rng.randbytes(len(header)),
          lambda rng, header: struct.pack(">BHI", rng.choice((METHOD, BODY, 9)), 1, 2 ** rng.choice((31, 32)) - 1)]


class StandIn:
    """Passes on all that the real broker sends, except for the content headers that `plan` replaces, one after the other."""

    def __init__(self, port, rng):
        self.plan = []
        self.greeting = None        # replaces the broker's connection.tune once
        self._port, self._rng = port, rng
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"amqp://guest:guest@127.0.0.1:{self._listener.getsockname()[1]}/%2f"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with suppress(OSError):
            while client := self._listener.accept()[0]:
                server = socket.create_connection(("127.0.0.1", self._port))
                threading.Thread(target=self._carry, args=(client, server, lambda source: source.read1()), daemon=True).start()
                threading.Thread(target=self._carry, args=(server, client, self._next_frame), daemon=True).start()

    @staticmethod
    def _carry(source, sink, read):
        with suppress(OSError, struct.error), source, source.makefile("rb") as stream:
            while data := read(stream):
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def _next_frame(self, stream):
        start = stream.read(7)
        data = start + stream.read(struct.unpack(">I", start[3:])[0] + 1)
        if self.greeting and isinstance(getattr(decode_frame(data)[1], "method", None), spec.Connection.Tune):
            data, self.greeting = self.greeting, None
        return self.plan.pop(0)(self._rng, data) if data[0] == HEADER and self.plan else data

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


@pytest.fixture
def stand_in(stage, note):
    seed = seeds.chosen()
    note(f"seed {seed}")
    with closing(StandIn(stage.broker.port, random.Random(seed))) as made:
        stage.pg.set(outbox_relay__amqp_url=made.url, outbox_relay__heartbeat="1s")
        yield made


def use_up(pg, stand_in, nudge="SELECT"):
    """A reload makes a worker that backs off try again at once."""
    def is_used_up():
        pg.set()
        pg.execute(nudge)
        return not stand_in.plan

    wait_until(is_used_up, 60, "each frame of the plan was sent", interval=0.3)


def test_an_inbox_gets_past_frames_that_are_oversized_nested_or_cut(stage, pg, stand_in, publish):
    for number in range(10):
        publish({"n": number}, message_id=f"odd {number}")
    stand_in.plan += HARMLESS * 2 + UNREADABLE * 2
    create_inbox(pg, stage.queue)
    wait_until(lambda: len(dead_letters(pg)) == 6, 20)
    assert dead_letters(pg) == [(f'{{"n": {number}}}', "the message's AMQP properties are invalid, or larger than 1 MB")
                                for number in range(4, 10)]
    assert pg.execute("SELECT n FROM app.handled ORDER BY place") == [(0,), (1,), (2,), (3,)]
    assert "connection" not in pg.log_text().partition("dead letter")[2]

    pg.execute("TRUNCATE app.handled, app.counter")
    for damage in BROKEN:       # one at a time, because a frame that nobody reads proves nothing
        calls = handlers.calls(pg)
        stand_in.plan.append(damage)
        publish({"n": calls + 1}, message_id=str(calls))
        use_up(pg, stand_in)
        handlers.wait_calls(pg, calls + 1, 30)
    assert_exact(pg, len(BROKEN))
    assert "terminated by signal" not in pg.log_text()


@pytest.mark.server(bound=False)
def test_a_lane_gets_past_returned_frames_that_are_oversized_nested_or_cut(stage, stand_in):
    pg = stage.pg
    stand_in.greeting = Method(0, spec.Connection.Tune(channel_max=1, frame_max=5)).marshal()
    stand_in.plan += HARMLESS + UNREADABLE + BROKEN
    emit(pg, 1)     # one message at a time, so that the lane reads each of these frames
    lane = stage.lane_pid()
    use_up(pg, stand_in, "SELECT outbox.retry_now('relay', 'default')")
    stage.broker.declare(stage.queue)
    pg.execute("SELECT outbox.retry_now('relay', 'default')")
    emit(pg, 5)
    wait_until(lambda: pg.set() or stage.stats().get("confirmed", 0) >= 6, 30, interval=0.3)
    assert (stage.lane_pid(), pg.value("SELECT count(*) FROM outbox.parked WHERE state = 'dead'")) == (lane, 0)
    assert "below AMQP's minimum" in pg.log_text() and "an invalid frame" in pg.log_text()
