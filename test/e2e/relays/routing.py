"""Queues that want only some events, behind each type of exchange."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from psycopg import errors

from harness.consumer import read_queue
from harness.pages import blocks, run_sql, section
from harness.parked import alter, emit, parked, types, wait_parked
from harness.roles import notices
from harness.subjects import WITH_CONSUMER
from harness.waiting import wait_until

pytestmark = pytest.mark.server(bound=False)


def names_both_cures(text):
    return all(word in text.lower() for word in ("bind", "event_types", "on_unroutable"))


def change_a_row(stage, updates=10):
    stage.broker.declare(stage.queue, binding="#.deleted")
    stage.pg.execute("CREATE TABLE t (id int PRIMARY KEY, n int); SELECT outbox.track('t')")
    stage.pg.execute("INSERT INTO t VALUES (1, 0);" + "UPDATE t SET n = n + 1;" * updates + "DELETE FROM t")


def test_a_wanted_event_waits_for_one_ttl_however_many_unwanted_ones_precede_it(stage):
    alter(stage, '{"unroutable_ttl": 1}')
    change_a_row(stage, updates=3000)
    wait_until(lambda: stage.broker.depth(stage.queue) == 1, 45, "the delete has arrived")
    wait_parked(stage, 3001, "state = 'dead' AND reason = 'unroutable'")


@pytest.mark.parametrize("option, value", [("event_types", "*.deleted"), ("on_unroutable", "discard")])
def test_the_cures_are_named_immediately_and_free_what_is_parked(stage, option, value):
    change_a_row(stage)
    wait_parked(stage, 12)
    assert names_both_cures(stage.stats()["detail"])
    ((status, (reason,)),) = stage.pg.execute("SELECT * FROM outbox.health()")
    assert status == "degraded" and "t.created" in reason and names_both_cures(reason)

    stage.pause()       # so that the next retry can be put off, as after some minutes of failures
    stage.pg.execute("UPDATE outbox.parked SET next_attempt_at = now() + '1 minute' WHERE reason = 'unroutable'")
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    stage.wait_state("idle")
    said = notices(stage.pg, "postgres", "SELECT outbox.alter_relay('default', %s)", (json.dumps({option: value}),))
    wait_parked(stage, 0, timeout=30)
    assert types(read_queue(stage.broker, stage.queue, (), quiet=0.2)) == ["t.deleted"]
    assert "discards 11 of" in said[0].message if option == "event_types" else stage.stats()["discarded"] == 11
    assert stage.pg.execute("SELECT DISTINCT problem FROM outbox.verify('default')") == [(None,)]
    assert stage.pg.value("SELECT status FROM outbox.health()") == "ok"


@pytest.mark.parametrize("kind", ["relay", "consumer"])
def test_a_filter_also_frees_the_key_of_an_event_that_a_handler_or_consumer_fails(stage, receiver, kind):
    subject = WITH_CONSUMER[kind](stage, receiver)
    subject.fail()
    subject.emit(1)
    wait_until(lambda: stage.stats("a")["parked"] == 1)
    stage.pg.execute("""SELECT outbox.alter_relay('a', '{"event_types": "wanted"}')""")
    wait_until(lambda: stage.stats("a")["parked"] == 0)
    subject.repair()
    subject.emit(2, "wanted")
    wait_until(lambda: subject.arrived() == [2])
    assert stage.pg.execute("SELECT DISTINCT problem FROM outbox.verify('a')") == [(None,)]


def test_a_filter_also_applies_to_what_the_lane_parks_before_its_commit(stage):
    stage.broker.declare(stage.queue, binding="#.deleted")
    emit(stage, "first.deleted")
    stage.wait_confirmed(1)
    with stage.pg.connect() as session, session.transaction():
        session.execute("""SELECT outbox.alter_relay('default', '{"event_types": "*.deleted"}')""")
        change_a_row(stage)
        wait_until(lambda: stage.stats()["returned"])
    stage.wait_confirmed(2)
    wait_parked(stage, 0)
    assert stage.pg.execute("SELECT DISTINCT problem FROM outbox.verify('default')") == [(None,)]


def test_a_relay_with_a_filter_parks_and_excludes_an_event_whose_type_is_not_utf8(stage):
    stage.pg.execute("CREATE DATABASE bytes ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0")
    with stage.pg.connect(dbname="bytes", client_encoding="UTF8") as session:
        session.execute("CREATE EXTENSION outbox_relay")
        session.execute("""SELECT outbox.alter_relay('default', '{"event_types": "caf*"}')""")
        session.execute(r"SELECT outbox.emit(E'caf\xe9', '{}')")
        wait_until(lambda: session.execute("SELECT FROM outbox.parked").rowcount == 1, what="it is parked")
        session.execute("""SELECT outbox.alter_relay('default', '{"event_types": "other"}')""")
        assert session.execute("SELECT FROM outbox.parked").rowcount == 0


def test_a_filter_leaves_dead_events_alone_also_when_they_are_resent(stage):
    emit(stage, "unwanted", "1")
    wait_parked(stage, 1)
    stage.pg.execute("SELECT outbox.skip_event('relay', 'default', event_id::text, 'later') FROM outbox.parked")
    alter(stage, '{"event_types": "wanted"}')
    assert stage.pg.value("SELECT outbox.resend('relay', 'default', event_id::text) FROM outbox.parked") == 1
    wait_parked(stage, 1, "reason = 'unroutable'")
    alter(stage, '{"event_types": "wanted", "max_rate": 1000}')
    stage.broker.declare(stage.queue)
    wait_until(lambda: stage.broker.depth(stage.queue) == 1)


def test_declare_queue_states_which_events_the_queue_misses(stage):
    def said(**options):
        found = notices(stage.pg, "postgres", "SELECT outbox.declare_queue('default', %s, %s)",
                        (stage.queue, json.dumps({"type": "classic", "dead_letters": False, **options})))
        stage.broker.delete(queues=[stage.queue, f"{stage.queue}.dlq"], exchanges=[f"{stage.queue}.dlx"])
        return found

    assert said() == said(dead_letters=True) == said(message_ttl="1h", binding_keys=["a", "#"]) == []
    (partial,) = said(binding_keys="#.deleted")
    assert names_both_cures(partial.hint)
    alter(stage, '{"on_unroutable": "discard"}')
    assert said(binding_keys="#.deleted") == []
    assert "cannot exclude" in said(binding_keys=["#", "!a.b"])[0].message
    alter(stage, '{"event_types": "*.deleted"}')
    assert "pass the relay's filter" in said(binding_keys="orders.*")[0].message


# The relay cannot see any of these: its option exchange_type only says how to create a missing exchange.
@pytest.mark.parametrize("first, link", [("headers", None)] + [
    pytest.param(first, link, marks=pytest.mark.long)
    for first in ("topic", "direct", "fanout") for link in ("binding", "alternate")])
def test_with_routing_by_headers_unwanted_events_hold_back_no_other_key(stage, request, first, link):
    def bind(tenant):
        channel.queue_bind(stage.queue, "by_headers" if link else "outbox", "", {"tenant": tenant})

    def emit_for(tenant, keys):
        stage.pg.execute("SELECT outbox.emit('a.b', '{}', %s, i::text, headers => %s) FROM generate_series(1, %s) AS i",
                         (tenant, json.dumps({"tenant": tenant}), keys))

    request.addfinalizer(lambda: stage.broker.delete(exchanges=["by_headers"]))
    with stage.broker.connect() as connection:
        channel = connection.channel()
        channel.exchange_declare("by_headers", "headers")
        channel.exchange_declare("outbox", first, arguments={"alternate-exchange": "by_headers"} if link == "alternate" else {})
        if link == "binding":
            channel.exchange_bind("by_headers", "outbox", "a.b")
        channel.queue_declare(stage.queue, durable=True)
        bind("wanted")
        emit_for("unwanted", 1000)
        emit_for("later", 5)
        wait_parked(stage, 1005)

        stage.pg.execute("""SELECT outbox.create_relay('other', '{"consumer": "postgres"}')""")
        for count in range(1, 11):
            emit_for("wanted", 1)
            stage.wait_confirmed(count, timeout=20)
        assert stage.stats()["returned"] < 2 * 1005, "neither a delivery nor another relay makes it try all the others again"

        bind("later")
        stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
        wait_parked(stage, 1000, timeout=20)
    assert stage.broker.depth(stage.queue) == 15 and parked(stage, "entity_type <> 'unwanted'") == []


def test_an_exchange_that_would_split_the_events_of_a_row_gets_a_warning(brokerless):
    def hints(function, **options):
        return [said.hint for said in notices(brokerless, "postgres", f"SELECT outbox.{function}('r', %s)", (json.dumps(options),))
                if said.severity == "WARNING"]

    (hint,) = hints("create_relay", exchange_type="x-consistent-hash")
    assert '"routing_key": "{ordering_key}"' in hint
    assert hints("alter_relay", routing_key="{ordering_key}") == hints("alter_relay", routing_key="{workspace_id}") == []
    assert len(hints("alter_relay", exchange_type="x-random")) == 1
    assert hints("alter_relay", exchange_type="x-modulus-hash", routing_key="{entity_id}.{event_type}") == [hint]
    assert hints("alter_relay", exchange_type="topic") == []


def test_declare_queue_says_what_a_consistent_hash_exchange_needs(stage):
    alter(stage, '{"exchange_type": "x-consistent-hash"}')
    for keys in ("#", "0", "1.5"):
        with pytest.raises(errors.InvalidParameterValue, match="weight"):
            stage.pg.execute("SELECT outbox.declare_queue('default', 'q', %s)", (json.dumps({"binding_keys": keys}),))
    alter(stage, '{"exchange": "other", "exchange_type": "x-random"}')
    with pytest.raises(errors.OperationalError, match="plugin is enabled"):
        stage.pg.execute("SELECT outbox.declare_queue('default', 'q')")


@pytest.mark.long
def test_four_consumers_behind_a_consistent_hash_exchange_each_get_their_keys_in_order(stage, request, note):
    queues = [f"work.{n}" for n in range(1, 6)]
    request.addfinalizer(lambda: stage.broker.delete(queues=[queue + suffix for queue in queues for suffix in ("", ".dlq")],
                                                     exchanges=["work", *(f"{queue}.dlx" for queue in queues)]))
    pg, rows, updates = stage.pg, 200, 20
    pg.execute("SELECT outbox.drop_relay('default'); CREATE TABLE t (id int PRIMARY KEY, n int); SELECT outbox.track('t')")
    run_sql(pg, dict(blocks(section("how-to/relays.md", "## Consume in parallel")))["sql"])
    with ThreadPoolExecutor(4) as pool:
        consumers = [pool.submit(read_queue, stage.broker, queue, (), quiet=8) for queue in queues[:4]]
        pg.execute("INSERT INTO t SELECT generate_series(1, %s), 0", (rows,))
        for _ in range(updates):
            pg.execute("UPDATE t SET n = n + 1")
        pg.execute("DELETE FROM t")
    shares = []
    for consumer in consumers:
        by_key = {}
        for message in consumer.result():
            by_key.setdefault(message.key, []).append(message.id)
        assert all(len(ids) == updates + 2 and ids == sorted(set(ids)) for ids in by_key.values())
        shares.append(len(by_key))
    assert sum(shares) == rows and min(shares) > rows / 10
    note(f"rows per consumer: {shares}, each with its {updates + 2} events in order")

    pg.execute("""SELECT outbox.create_relay('unaware', '{"exchange": "work"}')""")
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match='"exchange_type": "x-consistent-hash"'):
        pg.execute("SELECT outbox.declare_queue('unaware', 'work.5')")
