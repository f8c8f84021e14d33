"""A dead letter that is resent after a later event of its key says so, also where the receiver gets no headers."""

import json

import pytest

from harness import handlers
from harness.consumer import read_queue
from harness.dead_letters import leave_one_attempt, wait_dead
from harness.handlers import create_inbox, create_relay, emit, trap, wait_calls, wait_inbox
from harness.parked import alter
from harness.waiting import wait_until

FAIL_THE_FIRST = "SELECT 1 / (($1 #>> '{payload,n}')::int - 1)"


def marks(pg, count):
    wait_calls(pg, count)
    return pg.execute("SELECT n, event -> 'late' FROM app.handled ORDER BY place")


def skip_and_resend_the_first_of_two(pg, relay):
    pg.execute("SELECT outbox.pause_destination('relay', %s)", (relay,))
    emit(pg, 1, 2)
    first = pg.value("SELECT event_id::text FROM outbox.event ORDER BY id LIMIT 1")
    pg.execute("SELECT outbox.skip_event('relay', %s, %s), outbox.resume_destination('relay', %s)", (relay, first, relay))
    pg.execute("CALL outbox.drain_destination('relay', %s)", (relay,))
    pg.execute("SELECT outbox.resend('relay', %s, %s)", (relay, first))


@pytest.mark.core
def test_a_handler_sees_the_mark(brokerless):
    pg = brokerless
    pg.execute(handlers.SCHEMA)
    create_relay(pg)
    trap(pg, 1, FAIL_THE_FIRST)
    emit(pg, 1, 2)
    wait_dead(pg, "relay", "audit")
    wait_calls(pg, 1)
    pg.execute("DELETE FROM app.trap; SELECT outbox.resend('relay', 'audit')")
    assert marks(pg, 2) == [(2, None), (1, True)]


@pytest.mark.parametrize("headers", [None, {"mine": 1}])
def test_a_client_sees_the_mark_beside_the_events_own_headers(brokerless, headers):
    def receive(fails=False):
        with pg.connect(autocommit=False) as client:
            (event_id, found), = client.execute("SELECT event_id, headers FROM outbox.receive('c', 1, '10 s')").fetchall()
            client.execute("SELECT outbox.ack_events('c', %s::uuid[], %s)", ([], event_id) if fails else ([event_id], None))
        return found

    pg = brokerless
    pg.execute("""SELECT outbox.create_relay('c', '{"consumer": "postgres"}')""")
    pg.execute("SELECT outbox.emit('t', '{}', 'thing', '1', headers => %s) FROM generate_series(1, 2)",
               (headers and json.dumps(headers),))
    assert receive(fails=True) == headers
    leave_one_attempt(pg, "relay", "c")
    assert [receive(fails=True), receive()] == [headers, headers]
    pg.execute("SELECT outbox.resend('relay', 'c')")
    assert receive() == (headers or {}) | {"outbox-late": True}


@pytest.mark.parametrize("body", ["envelope", "batch"])
def test_a_transform_sees_the_mark_and_its_message_keeps_it(stage, body):
    stage.pg.execute("""CREATE FUNCTION shape(event jsonb, destination text) RETURNS jsonb
                        RETURN jsonb_build_array(event #> '{payload,n}', event -> 'late')""")
    alter(stage, json.dumps({"transform": "shape", "transform_timeout": "5s", "body": body}))
    skip_and_resend_the_first_of_two(stage.pg, "default")
    wait_until(lambda: stage.broker.depth(stage.queue) == 2)
    messages = read_queue(stage.broker, stage.queue, (), quiet=0.2)
    found = [(json.loads(each.body), each.headers.get("outbox-late")) for each in messages]
    assert found == [([result] if body == "batch" else result, result[1]) for result in ([2, None], [1, True])]


@pytest.mark.parametrize("body", ["envelope", "batch", "cloudevents", "payload"])
def test_an_inbox_passes_on_the_mark_of_a_message(stage, body):
    stage.pg.execute(handlers.SCHEMA)
    alter(stage, json.dumps({"body": body}))
    create_inbox(stage.pg, stage.queue)
    skip_and_resend_the_first_of_two(stage.pg, "default")
    assert marks(stage.pg, 2) == [(2, None), (1, True)]


@pytest.mark.parametrize("at_death", ["release", "block"])
@pytest.mark.parametrize("at_resend", ["release", "block"])
def test_an_inbox_marks_its_own_dead_letter_unless_the_key_has_waited(stage, at_death, at_resend):
    pg = stage.pg
    pg.execute(handlers.SCHEMA)
    create_inbox(pg, stage.queue, on_dead=at_death)
    trap(pg, 1, FAIL_THE_FIRST)
    emit(pg, 1, 2)
    wait_dead(pg, "inbox", "in")
    wait_inbox(pg, "dead = 1 AND " + ("parked = 1" if at_death == "block" else "handled = 1"))
    pg.execute("SELECT outbox.alter_inbox('in', %s)", (json.dumps({"on_dead": at_resend}),))
    is_overtaken = "release" in (at_death, at_resend)
    wait_calls(pg, int(is_overtaken))
    pg.execute("DELETE FROM app.trap; SELECT outbox.resend('inbox', 'in')")
    assert marks(pg, 2) == ([(2, None), (1, True)] if is_overtaken else [(1, None), (2, None)])


def test_a_message_that_an_inbox_could_not_decode_has_held_no_key(stage, publish):
    pg = stage.pg
    pg.execute(handlers.SCHEMA)
    create_inbox(pg, stage.queue, key_path="key", on_dead="block")
    publish({"n": 1, "key": 7, "uuid": "a"})
    publish({"n": 2, "key": 7}, message_id="b")
    publish({"n": 3, "uuid": "c"})
    wait_inbox(pg, "(dead, handled) = (2, 1)")
    pg.execute("""SELECT outbox.alter_inbox('in', '{"id_path": "uuid"}'), outbox.resend('inbox', 'in')""")
    assert sorted(marks(pg, 3)) == [(1, True), (2, None), (3, None)]
