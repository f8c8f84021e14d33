"""For each kind of destination and each fate of an event, all reports agree with what the receiver saw.

conformance.py checks what a relay delivers with each protocol. The reports below do not depend on the protocol.
"""

import pytest

from harness import sources
from harness.dead_letters import wait_dead
from harness.receiver import lose_events
from harness.subjects import WITH_CONSUMER, Webhook
from harness.waiting import wait_until

pytestmark = pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")

FAILURES = {"relay": "dead events", "webhook": "webhook failures", "inbox": "inbox failures"}


def agree(subject, states, arrived, pending=0, dead=0):
    """Waits until the traces have these states, and the receiver, outbox.destinations and the metrics these counts."""
    def observe():
        return ({event: subject.trace(event) for event in states}, subject.arrived(),
                subject.row("backlog, dead, delivered"), subject.metrics())

    counts = (pending, dead, len(arrived))
    expected = (states, arrived, counts, counts)
    try:
        wait_until(lambda: observe() == expected, 30, interval=0.2)
    except AssertionError:
        assert observe() == expected


def problems(subject, max_delay="1 hour"):
    return set(sources.problems(subject.pg, max_delay))


@pytest.mark.parametrize("name", WITH_CONSUMER)
def test_delivered_filtered_failing_waiting_dead_and_discarded(stage, receiver, name):
    subject = WITH_CONSUMER[name](stage, receiver)
    kind = subject.kind
    filtered, delivered = subject.emit(0, "other"), subject.emit(1)
    # An inbox keeps no record of a message that it has filtered.
    agree(subject, {delivered: "processed", filtered: None if kind == "inbox" else "left out"}, [1])
    assert problems(subject) == set()

    subject.fail()
    failing, waiting = subject.emit(2), subject.emit(3)
    agree(subject, {failing: "parked", waiting: "parked"}, [1], pending=2)
    wait_until(lambda: subject.trace(failing, "attempts > 0 AND last_error IS NOT NULL"))
    assert not subject.trace(waiting, "attempts")
    wait_until(lambda: problems(subject, "0.1 s"))

    subject.call("skip_event", waiting)
    if kind == "webhook":
        subject.give_up_early()
        subject.call("retry_now")
    else:
        wait_dead(subject.pg, kind, "a", 2)
    agree(subject, {failing: "dead", waiting: "dead"}, [1], dead=2)
    assert FAILURES[kind] in problems(subject)

    subject.repair()
    subject.call("resend", failing)
    subject.call("discard_dead", waiting)
    agree(subject, {delivered: "processed", failing: "processed", waiting: "discarded"}, [1, 2])
    assert subject.pg.value("SELECT count(*) FROM outbox.trace_entity('thing', '1') WHERE (name, state) = ('a', 'discarded')") == 1
    if kind != "inbox":
        relay = "a" if kind == "relay" else "outbox.webhooks"
        (state, detail), = subject.pg.execute("SELECT state, detail FROM outbox.trace(%s::uuid) WHERE relay = %s", (waiting, relay))
        assert state == "processed" and "discarded" in detail
    wait_until(lambda: problems(subject) == set())


def test_deferred_and_dropped_at_a_webhook(stage, receiver):
    subject = Webhook(stage, receiver)
    subject.fail()
    events = lose_events(subject.pg, "a")
    agree(subject, {events[0]: "dropped"}, [])
    assert "webhook overflow" in problems(subject)
    assert subject.metric("outbox_lane_discarded_total", relay="outbox.webhooks") == 1

    subject.call("pause_destination")
    agree(subject, {subject.emit(number): "parked" for number in range(4, 8)}, [], pending=4)
    subject.repair()
    subject.call("resume_destination")
    agree(subject, {events[-1]: "dropped"}, [4, 5, 6, 7])


@pytest.mark.server(bound=False)
def test_discarded_as_unroutable(stage):
    stage.broker.delete(queues=[stage.queue])
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"on_unroutable": "discard"}')""")
    event = stage.pg.value("SELECT outbox.emit('t', '{}')")
    stage.pg.execute("CALL outbox.drain_destination('relay', 'default')")
    assert stage.pg.execute("SELECT state FROM outbox.trace_event(%s)", (event,)) == [("discarded",)]
    assert stage.pg.execute("SELECT backlog, dead, delivered FROM outbox.destinations") == [(0, 0, 0)]


def test_pulled_dead_and_discarded_at_a_pull(brokerless, make_server):
    pg, source = brokerless, sources.open_source(make_server())
    sources.prepare(pg, source)
    sources.insert(source, 2)
    source.execute("INSERT INTO outbox DEFAULT VALUES")
    sources.adopt(pg)
    wait_until(lambda: pg.execute("SELECT dead, delivered FROM outbox.destinations") == [(1, 2)])
    assert len(sources.payloads(pg)) == 2 and set(sources.problems(pg)) == {"pull failures"}
    metrics = dict(line.split("{")[0:1] + line.split()[-1:] for line in pg.value("SELECT outbox.metrics()").splitlines()
                   if line.startswith("outbox_pull"))
    assert (metrics["outbox_pull_dead"], metrics["outbox_pull_pulled_total"]) == ("1", "2")
    pg.execute("SELECT outbox.discard_dead('pull', 'remote.outbox', older_than => '0')")
    assert pg.execute("SELECT dead, delivered FROM outbox.destinations") == [(0, 2)] and not sources.problems(pg)
