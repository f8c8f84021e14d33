"""An inbox consumes a queue, deduplicates, and calls a SQL function."""

import json

import psycopg
import pytest

from harness import handlers
from harness.handlers import assert_exact, create_inbox, emit, trap, wait_calls, wait_inbox
from harness.parked import alter
from harness.waiting import wait_until


@pytest.fixture
def pg(stage):
    stage.pg.execute(handlers.SCHEMA)
    return stage.pg


def events(pg):
    return [event for (event,) in pg.execute("SELECT event FROM app.handled ORDER BY place")]


def test_every_body_gives_the_same_envelope_and_keeps_a_custom_ordering_key(stage, pg):
    create_inbox(pg, stage.queue, initiator_types="!SYSTEM.*")
    trap(pg, "first")
    bodies = ["envelope", "batch", "cloudevents", "cloudevents-binary", "payload"]
    payload = '{"event_id": "inner", "event_type": "x", "payload": 0.12345678901234567890123, "é": 1}'
    for body in bodies:
        alter(stage, json.dumps({"body": body}))
        pg.execute("SELECT outbox.emit('t', %s, 'thing', id, %s, 'w', 'p', 'i', who, '2')"
                   " FROM (VALUES ('first', 'USER'), ('second', 'USER'), ('third', 'SYSTEM.X')) AS v (id, who)", (payload, body))
        pg.execute("CALL outbox.drain_destination('relay', 'default')")
    wait_inbox(pg, "(parked, filtered, handled) = (10, 5, 0)")
    pg.execute("DELETE FROM app.trap; SELECT outbox.retry_now('inbox', 'in')")
    wait_calls(pg, 10)
    assert pg.value("SELECT count(*) FROM app.handled, outbox.event AS e WHERE event @> (to_jsonb(e) - %s::text[])",
                    (["id", "xid", "slice", "ordering_key", "headers", "created_at"],)) == 10


@pytest.mark.core
def test_other_producers_json_is_wrapped_and_deduplicated(stage, pg, publish):
    cloud_event = {"specversion": "1.0", "id": "1", "type": "ce", "data": 5}
    for _ in range(2):
        publish({"order": {"id": 7}}, message_id="a", type="paid")
        publish({"meta": {"id": 'b"\\,'}})
        publish([1], message_id=b"\xff\x00")
        publish([2], message_id=b"\xfe\x00")
        publish(cloud_event | {"source": "/x"})
        publish([cloud_event | {"source": "/y"}])
    create_inbox(pg, stage.queue, id_path="meta.id", key_path="order.id")
    wait_inbox(pg, "(received, handled, duplicates) = (12, 6, 6)")
    assert [(event["event_id"], event["event_type"], event["entity_id"], event["payload"]) for event in events(pg)] == [
        ("a", "paid", "7", {"order": {"id": 7}}), ('b"\\,', stage.queue, None, {"meta": {"id": 'b"\\,'}}),
        ("\\xff00", stage.queue, None, [1]), ("\\xfe00", stage.queue, None, [2]), ("1", "ce", None, 5), ("1", "ce", None, 5)]


@pytest.mark.server(outbox_relay__max_message_size="1MB")
@pytest.mark.core
def test_bad_messages_become_dead_letters_and_nothing_is_lost(stage, pg, publish):
    pg.execute("SELECT outbox.declare_queue('default', 'in')")
    create_inbox(pg, "in")
    malformed = [b"", b"{", b'"\xff"', b'"\\u0000"', b"[" * 500_000, b"[" + b"1e100000," * 50 + b"1]"]
    for body in (*malformed, b" " * 2_000_000, {"n": 1}):
        publish(body, "in", message_id="same")
    publish({"uuid": "u", "n": 2}, "in")
    wait_inbox(pg, "(dead, handled) = (8, 1)")
    dead = pg.execute("SELECT body, last_error FROM outbox.inbox_parked ORDER BY id")
    assert [body for body, _ in dead[:6]] == malformed
    assert "2000000 bytes exceeded" in dead[6][1] and "no ID" in dead[7][1]
    wait_until(lambda: stage.broker.depth("in.dlq") == 1)
    pg.execute("""SELECT outbox.alter_inbox('in', '{"id_path": "uuid"}'), outbox.resend('inbox', 'in')""")
    assert_exact(pg, 2)
    with pytest.raises(psycopg.errors.ObjectInUse):
        pg.execute("SELECT outbox.drop_inbox('in')")
    assert pg.value("SELECT outbox.discard_dead('inbox', 'in', older_than => '0')") == 7
    pg.execute("SELECT outbox.drop_inbox('in')")
    wait_until(lambda: not pg.pids("outbox_relay inbox"))
    assert stage.broker.depth("in") == 0
    stage.broker.delete(queues=["in", "in.dlq"], exchanges=["in.dlx"])


def test_a_poison_message_delays_only_its_key_and_can_be_resent(stage, pg, note):
    trap(pg, 7, "SELECT 1 / (($1 #> '{payload,n}')::int - 50)")
    create_inbox(pg, stage.queue, max_attempts=2, on_dead="block")
    emit(pg, 100, 100)
    wait_inbox(pg, "(received, parked, dead) = (10000, 50, 1)", 120)
    assert_exact(pg, 9949)
    note(f"handled, parked, dead: {pg.execute('SELECT handled, parked, dead FROM outbox.inbox_stats()')}")
    pg.execute("DELETE FROM app.trap; SELECT outbox.resend('inbox', 'in')")
    assert_exact(pg, 10_000)


def test_a_dead_letter_releases_its_key_and_a_loop_through_the_broker_is_cut(stage, pg):
    trap(pg, 1, "SELECT outbox.emit('t', '{}', 'thing', '1') WHERE $1 #> '{payload,n}' IS DISTINCT FROM '2'")
    trap(pg, 2, "SELECT 1 / (($1 #> '{payload,n}')::int - 1)")
    create_inbox(pg, stage.queue, max_attempts=2)
    emit(pg, 2, 2)
    wait_inbox(pg, "(parked, dead) = (0, 2)")
    assert dict(pg.execute("TABLE app.counter")) == {"1": 11, "2": 1}


def test_consuming_stops_at_max_parked_and_ids_expire(stage, pg):
    trap(pg, 1)
    create_inbox(pg, stage.queue, max_parked=5, dedup_retention=1)
    emit(pg, 1, 200)
    wait_inbox(pg, "state = 'holding' AND parked < 20")
    pg.execute("DELETE FROM app.trap")
    assert_exact(pg, 200)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.inbox_seen") == 0)


@pytest.mark.server(connected=False)
def test_an_inbox_uses_its_server_waits_for_other_consumers_and_survives_its_queue(stage, pg, publish):
    pg.execute(f"""CREATE SERVER mq FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1', port '{stage.broker.port}');
                   CREATE USER MAPPING FOR PUBLIC SERVER mq OPTIONS (user 'guest', password 'guest')""")
    with stage.broker.connect() as other:
        other.channel().basic_consume(stage.queue, lambda *_: None)
        publish({"n": 1}, message_id="1")
        create_inbox(pg, stage.queue, server="mq")
        wait_inbox(pg, "detail ~ 'another consumer'")
    wait_calls(pg, 1)
    stage.broker.delete(queues=[stage.queue])
    wait_inbox(pg, "detail ~ '404'")
    stage.broker.declare(stage.queue)
    publish({"n": 2}, message_id="2")
    assert_exact(pg, 2)


def test_a_restored_inbox_is_paused_and_remembers_its_ids(stage, pg, publish):
    create_inbox(pg, stage.queue)
    publish({"n": 1}, message_id="1")
    wait_calls(pg, 1)
    dump = str(pg.directory / "dump.sql")
    pg.run_client("pg_dump", "-f", dump)
    pg.execute("DROP EXTENSION outbox_relay CASCADE; DROP SCHEMA app CASCADE")
    pg.psql("-f", dump)
    for n in 1, 2:
        publish({"n": n}, message_id=str(n))
    wait_until(lambda: 'inbox "in" is paused because it was restored' in pg.log_text())
    pg.execute("SELECT outbox.create_relay('new'), outbox.resume_destination('inbox', 'in')")
    assert pg.execute("SELECT 1 FROM outbox.relay, outbox.inbox WHERE relay_id = inbox_id") == []
    assert_exact(pg, 2)


@pytest.mark.core
def test_nothing_is_acknowledged_before_the_synchronous_standby_has_it(stage, pg, publish):
    create_inbox(pg, stage.queue)
    pg.set(synchronous_standby_names="*")
    pg.restart()
    publish({"n": 1}, message_id="1")
    wait_inbox(pg, "detail ~ 'standby'")
    pg.stop()
    wait_until(lambda: stage.broker.depth(stage.queue) == 1)
