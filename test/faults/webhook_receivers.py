"""Webhooks lose nothing and keep their order while receivers misbehave and the sender is killed."""

import random
import time

import pytest

from harness import transforms
from harness.handlers import emit
from harness.receiver import create_webhook, first_arrivals, hang, in_order, reset, verified
from harness.waiting import wait_until


def drip(connection):
    connection.sendall(b"HTTP/1.1 200 OK\r\nX-Slow: ")
    while True:
        connection.sendall(b"x")
        time.sleep(0.1)


FAULTS = {"hang": hang, "reset": reset, "drip": drip, "500": 500, "429": (429, {"retry-after": 1}, b"")}
KEYS, PER_STEP = 20, 8


def test_nothing_is_lost_or_reordered(brokerless, receiver, note):
    pg, chance = brokerless, random.Random(1)
    receiver.answer = lambda request: FAULTS[request.path[1:]] if chance.random() < 0.01 else 200
    secrets = {name: create_webhook(pg, receiver, name, timeout=1000, retry_schedule=[1] * 100) for name in FAULTS}
    kills = [lambda: pg.kill(pg.pids("outbox_relay lane")[0]), lambda: (pg.crash(), pg.start()), pg.restart,
             lambda: pg.restart("immediate")]
    for step, kill in enumerate(kills):
        emit(pg, KEYS, PER_STEP, first=1 + step * PER_STEP)
        receiver.wait(len(receiver.accepted()) + 500)
        kill()
    pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: pg.value("SELECT sum(backlog) FROM outbox.webhooks") == 0, 120, "everything is delivered")
    for name, secret in secrets.items():
        requests = [request for request in receiver.requests if request.path == f"/{name}"]
        accepted = receiver.accepted(f"/{name}")
        assert first_arrivals(accepted) == in_order(KEYS, len(kills) * PER_STEP)
        assert all(verified(secret, requests))
        note(f"{name}: {KEYS * PER_STEP * len(kills)} events in order, {len(requests)} requests verified, {len(accepted)} accepted")
    assert pg.value("SELECT count(*) FROM outbox.webhook_delivery") == 0


# The WAL writer rests for long, so a crash loses what the worker has not flushed itself.
@pytest.mark.parametrize("rounds", [1, pytest.param(10, marks=pytest.mark.long)])
def test_the_results_of_a_transform_keep_their_ids_and_bodies_through_kills(brokerless, receiver, note, rounds):
    pg, chance = brokerless, random.Random(1)
    pg.set(wal_writer_delay="10s")
    pg.execute(transforms.SCHEMA)
    receiver.answer = lambda request: chance.choice([500, reset]) if chance.random() < 0.01 else 200
    secret = create_webhook(pg, receiver, "a", retry_schedule=[1] * 100, **transforms.PARTS)
    kills = rounds * [lambda: pg.kill(pg.pids("outbox_relay lane")[0]), lambda: (pg.crash(), pg.start()), pg.restart,
                      lambda: pg.restart("immediate")]
    for step, kill in enumerate(kills):
        before = len(receiver.accepted())
        emit(pg, KEYS, 20, first=1 + step * 20)
        receiver.wait(before + chance.randrange(1, 700))
        kill()
    pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: pg.value("SELECT backlog + dead FROM outbox.webhooks") == 0, 120, "everything is delivered")
    expected = transforms.in_parts(range(1, KEYS + 1), len(kills) * 20)
    assert transforms.by_key([request.json for request in receiver.accepted()], "n", "part") == expected
    count = sum(map(len, expected.values()))
    versions = {(request.headers["webhook-id"], request.body) for request in receiver.requests}
    assert len(versions) == len(dict(versions)) == count and all(verified(secret, receiver.requests))
    note(f"{len(kills)} kills: {count} of {count} parts in order, {len(receiver.requests)} requests,"
         f" {len(dict(versions))} IDs, {len(versions)} pairs of ID and body")


@pytest.mark.deadline
@pytest.mark.core
def test_the_server_stops_within_5_seconds_while_requests_hang(brokerless, receiver, note):
    receiver.answer = lambda request: FAULTS[request.path[1:]]
    for name in "hang", "drip":
        create_webhook(brokerless, receiver, name, timeout=60_000)
    emit(brokerless, 1)
    wait_until(lambda: len(receiver.requests) == 2)
    began = time.monotonic()
    brokerless.stop(timeout=5)
    note(f"stopped in {time.monotonic() - began:.1f} s")
    receiver.answer = lambda request: 200
    brokerless.start()
    receiver.wait(2)
