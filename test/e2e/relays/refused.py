"""Events that the broker refuses, as a full queue with reject-publish does: tried again, dead by the rules, and many in a row."""

import json
import time

import pytest

from harness import processes
from harness.consumer import Consumer, read_queue
from harness.dead_letters import wait_dead
from harness.parked import alter, emit, parked, types, wait_parked
from harness.waiting import wait_until


def fill(stage, binding="#"):
    """A queue for the routing keys that takes no message, whatever is read from it."""
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, binding=binding, **{"x-max-length": 0, "x-overflow": "reject-publish"})


def make_room(stage, binding="#"):
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, binding=binding)


@pytest.fixture
def other(stage, broker):
    """A second queue, beside the one that is full: for good.#."""
    broker.declare("other", binding="good.#")
    yield "other"
    broker.delete(queues=["other"])


@pytest.mark.core
def test_a_refused_event_is_parked_with_its_key_tried_again_and_delivered_in_order_when_there_is_room(stage, broker, other):
    fill(stage, "full.#")
    emit(stage, "full.first", "1")
    emit(stage, "good.second", "1")
    emit(stage, "good.third", "2")
    wait_until(lambda: parked(stage, "attempts >= 2"), 30, "it was tried again")
    assert [(row[0], row[3]) for row in parked(stage)] == [("full.first", "refused"), ("good.second", "waiting")]
    assert types(read_queue(broker, other, (), quiet=0.5)) == ["good.third"]
    make_room(stage, "full.#")
    assert stage.pg.value("SELECT outbox.retry_now('relay', 'default')") == 1
    wait_parked(stage, 0, timeout=5)
    assert types(read_queue(broker, stage.queue, (), quiet=0.5)) == ["full.first"]
    assert types(read_queue(broker, other, (), quiet=0.5)) == ["good.second"]
    assert stage.stats()["refused"] >= 2


@pytest.mark.core
def test_an_event_is_dead_after_max_attempts_its_key_goes_on_and_a_redriven_one_says_that_it_is_late(stage, broker, other):
    alter(stage, '{"max_attempts": 2}')
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, binding="full.#", **{"x-max-length-bytes": 500_000, "x-overflow": "reject-publish"})
    emit(stage, "full.first", "1", payload=json.dumps("x" * 500_000))
    emit(stage, "good.second", "1")
    wait_until(lambda: emit(stage, "full.first", "small") or parked(stage, "state = 'dead'"), what="it dies while others succeed")
    stage.wait_settled()
    wait_parked(stage, 1, "state = 'dead' AND reason = 'refused' AND attempts = 2 AND last_error LIKE '%basic.nack%'")
    wait_parked(stage, 1)
    assert types(read_queue(broker, other, (), quiet=1)) == ["good.second"]
    assert stage.stats()["dead"] == 1 and stage.stats()["parked"] == 0
    make_room(stage, "full.#")
    assert stage.pg.value("SELECT outbox.resend('relay', 'default')") == 1
    wait_parked(stage, 0)
    (late,) = read_queue(broker, stage.queue, (), quiet=1)
    assert late.event_type == "full.first" and late.headers["outbox-late"] is True
    assert stage.stats()["order_breaks"] == 1


@pytest.mark.parametrize("decision", ["resend", "discard", "skip"])
def test_with_on_dead_block_the_key_waits_until_someone_decides(stage, broker, other, decision):
    alter(stage, '{"on_dead": "block"}')
    fill(stage, "full.#")
    emit(stage, "full.first", "1")
    emit(stage, "good.second", "1")
    emit(stage, "good.third", "2")
    wait_dead(stage.pg, "relay", "default")
    wait_parked(stage, 2)
    assert types(read_queue(broker, other, (), quiet=1)) == ["good.third"]
    blocked = stage.pg.execute("SELECT relay, entity_type, ordering_key, state, reason, waiting FROM outbox.blocked_keys")
    assert blocked == [("default", "thing", "1", "dead", "refused", 1)]
    stage.pg.kill(stage.lane_pid())
    emit(stage, "good.fourth", "1")
    wait_parked(stage, 3)
    make_room(stage, "full.#")
    dead = stage.pg.value("SELECT event_id FROM outbox.dead_letters")
    stage.pg.execute({"resend": "SELECT outbox.resend('relay', 'default', %s)",
                      "discard": "SELECT outbox.discard_dead('relay', 'default', %s, 'not wanted')",
                      "skip": "SELECT outbox.skip_event('relay', 'default', %s, 'not wanted')"}[decision], (dead,))
    wait_parked(stage, 0, "state = 'parked'")
    assert types(read_queue(broker, other, (), quiet=1)) == ["good.second", "good.fourth"]
    first = read_queue(broker, stage.queue, (), quiet=0.5)
    assert types(first) == (["full.first"] if decision == "resend" else [])
    assert not any("outbox-late" in message.headers for message in first), "its key waited for it"
    assert [row[2:4] for row in parked(stage)] == ([("dead", "skipped")] if decision == "skip" else [])
    assert stage.stats()["discarded"] == (1 if decision == "discard" else 0)


@pytest.mark.parametrize("body", ["envelope", "batch"])
def test_a_lane_that_holds_and_has_nothing_to_try_rests(stage, body):
    alter(stage, json.dumps({"body": body}))
    fill(stage)
    stage.pg.execute("SELECT outbox.emit('full.type', '{}', 'thing', i::text) FROM generate_series(1, 100) AS i")
    stage.wait_state("holding")
    stage.broker.delete(queues=[stage.queue])
    wait_parked(stage, 100)
    pid = stage.lane_pid()
    before = processes.cpu_seconds(pid)
    time.sleep(2)
    assert processes.cpu_seconds(pid) - before < 1
    stage.broker.declare(stage.queue)
    wait_parked(stage, 0)
    assert body == "batch" or stage.report().exact()


def test_an_event_that_is_overtaken_while_it_waits_to_go_out_with_others_says_that_it_is_late(stage, broker, other):
    alter(stage, '{"body": "batch", "ordering": "pipelined"}')
    fill(stage, "full.#")
    stage.pg.execute("SELECT outbox.emit(type || '.type', '{}', 'thing', key)"
                     "  FROM (VALUES ('full', 'two'), ('full', 'one'), ('good', 'one')) AS e (type, key)")
    wait_until(lambda: broker.depth(other) == 1, 60, "the later one of the key has come")
    make_room(stage, "full.#")
    stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
    wait_parked(stage, 0)
    stage.wait_settled()
    late = [json.loads(message.body) for message in read_queue(broker, stage.queue, (), quiet=1) if "outbox-late" in message.headers]
    assert [[event["entity_id"] for event in events] for events in late] == [["one"]]


@pytest.mark.server(outbox_relay__max_claims=100)
@pytest.mark.parametrize("body, messages", [("envelope", 3), ("batch", 1)])
def test_a_lane_that_holds_finds_what_other_queues_take_behind_many_refusals(stage, broker, other, body, messages):
    alter(stage, json.dumps({"body": body, "batch_size": 100, "max_in_flight": 5}))
    fill(stage, "full.#")
    emit(stage, "full.type", count=600)
    emit(stage, "good.type", count=3)
    wait_until(lambda: broker.depth(other) == messages, 60, "the other queue gets all of its messages")


@pytest.mark.parametrize("body", ["envelope", "batch"])
def test_a_lane_that_holds_for_what_fits_no_queue_goes_on_with_what_does(stage, body):
    """A queue with a limit in bytes, and a consumer that keeps it empty, refuses the large ones for ever."""
    alter(stage, json.dumps({"body": body, "max_in_flight": 30}))
    stage.broker.delete(queues=[stage.queue])
    stage.broker.declare(stage.queue, **{"x-max-length-bytes": 60_000, "x-overflow": "reject-publish"})
    consumer = Consumer(stage.broker, stage.queue)
    try:
        stage.pg.execute("SELECT outbox.emit('one.type', to_jsonb(repeat('x', 70000)), 'large', i::text) FROM generate_series(1, 40) AS i")
        stage.wait_state("holding")
        stage.pg.execute("SELECT outbox.emit('one.type', to_jsonb(repeat('x', 3000)), 'small', i::text) FROM generate_series(1, 100) AS i")
        came = 0

        def all_small():
            nonlocal came
            came += sum(message.body.count(b'"small"') for message in consumer.messages(0.2))
            return came >= 100
        wait_until(all_small, 60, "the small ones arrive")
    finally:
        consumer.close()
