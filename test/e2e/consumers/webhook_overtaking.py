"""Events that are committed after a bulk write do not wait for it, unless they share a key with it."""

import random

import pytest

from harness import seeds
from harness.receiver import create_webhook, first_arrivals
from harness.waiting import wait_until

# No webhook wants the filler, which keeps the lane busy. The last event of the bulk write has the key "shared".
BULK = """SELECT count(outbox.emit('filler', '{}', 'thing', i::text)) FROM generate_series(1, 60000) AS i;
          SELECT outbox.emit('t', '{"n": 1}', 'thing', 'shared'), outbox.emit('filler', '{}', '', 'untyped')"""
LAST_RECORD = """SELECT upper IS NOT NULL, settled FROM outbox.progress JOIN outbox.relay USING (relay_id)
                  WHERE name = 'outbox.webhooks' ORDER BY seq DESC LIMIT 1"""


@pytest.fixture
def pg(brokerless, receiver):
    create_webhook(brokerless, receiver, "w", event_types="t")
    brokerless.set(outbox_relay__batch_size=1)
    brokerless.execute(BULK)
    wait_until(lambda: [is_open for is_open, _ in brokerless.execute(LAST_RECORD) if is_open])
    return brokerless


def emit(session, *events):
    """In one transaction. Each event is a key and its number."""
    session.execute(";".join(f"""SELECT outbox.emit('t', '{{"n": {n}}}', 'thing', nullif('{key}', ''))""" for key, n in events))


def finish(pg, receiver):
    pg.set(outbox_relay__batch_size=1000)
    pg.execute("CALL outbox.drain_destination('webhook', 'w', '2 minutes')")
    assert pg.execute(LAST_RECORD) == [(False, pg.value("SELECT count(*) FROM outbox.event"))]
    return first_arrivals(receiver.accepted())


def test_only_transactions_without_a_key_of_the_bulk_write_overtake_it(pg, receiver):
    emit(pg, ("shared", 2), ("second", 1))
    emit(pg, ("second", 2))
    emit(pg, ("free", 1))
    receiver.wait(1)
    emit(pg, ("free", 2), ("other", 1))
    receiver.wait(3)
    emit(pg, ("", 1))       # as of a TRUNCATE
    emit(pg, ("free", 3))
    pg.execute("SELECT outbox.emit('t', '{\"n\": 1}', 'other type', 'last')")
    assert first_arrivals(receiver.wait(4)) == {"free": [1, 2], "other": [1], "last": [1]}
    assert pg.execute(LAST_RECORD)[0][0]
    assert finish(pg, receiver) == {"free": [1, 2, 3], "other": [1], "last": [1], "shared": [1, 2], "second": [1, 2], None: [1]}
    assert len(receiver.requests) == 10


def test_a_key_without_a_type_is_that_of_the_empty_type(pg, receiver):
    pg.execute("CREATE TABLE box (type text, entity_id text, payload json); SELECT outbox.adopt('box')")
    pg.execute("""INSERT INTO box VALUES ('t', 'untyped', '{"n": 1}')""")
    emit(pg, ("free", 1))
    assert first_arrivals(receiver.wait(1)) == {"free": [1]}


def test_no_event_is_lost_or_out_of_order_when_the_lane_is_restarted(pg, receiver):
    chance, counts = random.Random(seeds.chosen()), {"shared": 1}
    with pg.connect(autocommit=False) as late:
        emit(late, ("late", 1))
        for step in range(200):
            keys = chance.sample(["shared", *(f"key {step // 5 + offset}" for offset in range(10))], chance.choice([1, 1, 1, 2]))
            counts |= {key: counts.get(key, 0) + 1 for key in keys}
            emit(pg, *((key, counts[key]) for key in keys))
            if step % 40 == 20:
                emit(pg, (f"marker {step}", 1))
                counts[f"marker {step}"] = 1
                wait_until(lambda: f"marker {step}" in first_arrivals(receiver.accepted()))
                pg.execute("SELECT pg_terminate_backend(pid) FROM outbox.stats() WHERE relay = 'outbox.webhooks'")
    assert finish(pg, receiver) == {key: [*range(1, count + 1)] for key, count in (counts | {"late": 1}).items()}
