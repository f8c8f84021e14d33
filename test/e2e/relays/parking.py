"""Events that do not get through: parked beside the others, tried again, in order, and given up only by the rules."""

import re
import time

import psycopg
import pytest

from harness import workload
from harness.consumer import read_queue
from harness.parked import RETRIES_PER_SECOND, alter, emit, parked, types, wait_parked
from harness.waiting import wait_until
from harness.workload import Writers

GIVE_UP = ("SELECT outbox.skip_event('relay', 'default', event_id::text), outbox.discard_dead('relay', 'default', event_id::text)"
           "  FROM outbox.parked")


@pytest.fixture
def only(stage):
    """only(binding, ...): the queue takes these routing keys and no others."""
    def bind(*bindings, **arguments):
        stage.broker.delete(queues=[stage.queue])
        for binding in bindings:
            stage.broker.declare(stage.queue, binding=binding, **arguments)
    return bind


@pytest.mark.core
def test_an_unroutable_event_is_parked_while_all_others_flow_and_follows_in_order_once_a_queue_is_bound(stage, only):
    only("good.#")
    emit(stage, "good.first", "1")
    emit(stage, "bad.first", "1")
    emit(stage, "good.second", "1")
    emit(stage, "bad.second", "2")
    emit(stage, "good.third", "3")
    emit(stage, "bad.third")
    wait_parked(stage, 4)
    assert parked(stage) == [("bad.first", "1", "parked", "unroutable", 0), ("good.second", "1", "parked", "waiting", 0),
                             ("bad.second", "2", "parked", "unroutable", 0), ("bad.third", None, "parked", "unroutable", 0)]
    stage.wait_settled()
    assert types(read_queue(stage.broker, stage.queue, (), quiet=1)) == ["good.first", "good.third"]
    emit(stage, "good.fourth", "1")
    emit(stage, "good.fifth", "3")
    wait_parked(stage, 5)
    stage.wait_settled()
    assert types(read_queue(stage.broker, stage.queue, (), quiet=1)) == ["good.fifth"]
    now = stage.stats()
    assert now["parked"] == 5 and now["dead"] == 0 and now["backlog"] == 0
    assert "bad.first" in now["detail"]
    stage.broker.declare(stage.queue, binding="bad.#")
    wait_parked(stage, 0)
    late = read_queue(stage.broker, stage.queue, (), quiet=1)
    assert sorted(types(late)) == ["bad.first", "bad.second", "bad.third", "good.fourth", "good.second"]
    assert [message.event_type for message in late if message.key[1] == "1"] == ["bad.first", "good.second", "good.fourth"]
    assert not any("outbox-late" in message.headers for message in late)
    assert stage.stats()["order_breaks"] == 0


def test_unroutable_events_are_tried_once_and_then_at_a_limited_rate_and_one_warning_is_logged(stage, only):
    only("good.#")
    began = time.monotonic()
    emit(stage, "bad.type", "1")
    wait_parked(stage, 1)
    stage.pg.execute("SELECT outbox.emit('bad.type', '{}', 'thing', i::text) FROM generate_series(1, 10000) AS i")
    wait_parked(stage, 10_001)
    assert stage.stats()["returned"] <= 10_001 + RETRIES_PER_SECOND * (time.monotonic() - began)
    assert stage.pg.log_text().count('routing key "bad.type"') == 1
    stage.broker.declare(stage.queue, binding="#")
    wait_parked(stage, 0)
    assert stage.report().exact()


# Unroutable, and above the limits

def test_on_unroutable_discard_drops_it_counts_it_and_lets_its_key_go_on(stage, only):
    alter(stage, '{"on_unroutable": "discard"}')
    only("good.#")
    emit(stage, "bad.type", "1", count=50)
    emit(stage, "good.type", "1")
    stage.wait_settled()
    assert types(read_queue(stage.broker, stage.queue, ())) == ["good.type"]
    now = stage.stats()
    assert now["discarded"] == 50 and now["parked"] == now["dead"] == 0
    assert stage.pg.log_text().count('routing key "bad.type"') == 1


def test_what_no_queue_takes_within_unroutable_ttl_is_dead_and_its_key_goes_on(stage, only):
    only("good.#")
    emit(stage, "bad.type", "1")
    emit(stage, "bad.type", "2")
    emit(stage, "good.type", "1")
    wait_parked(stage, 3)
    assert types(read_queue(stage.broker, stage.queue, ())) == []
    alter(stage, '{"unroutable_ttl": 1}')
    wait_parked(stage, 2, "state = 'dead' AND reason = 'unroutable' AND attempts = 0")
    wait_parked(stage, 2)
    assert "NO_ROUTE" in stage.pg.value("SELECT min(last_error) FROM outbox.parked"), "of those that were tried"
    assert types(read_queue(stage.broker, stage.queue, (), quiet=1)) == ["good.type"]
    assert stage.stats()["parked"] == 0


def test_at_max_parked_the_lane_names_the_routing_keys_and_reads_on_only_after_a_success(stage, only):
    alter(stage, '{"max_parked": 100, "max_in_flight": 50, "batch_size": 50}')
    only("good.#")
    emit(stage, "bad.type", count=1000)
    now = stage.wait_state("holding")
    assert "bad.type" in now["detail"]
    time.sleep(2)
    now = stage.stats()
    assert 100 <= now["parked"] <= 200 and now["parked"] + now["backlog"] == 1000
    emit(stage, "good.type")
    wait_parked(stage, 1000)
    assert stage.stats()["confirmed"] == 1
    stage.broker.declare(stage.queue, binding="#")
    report = stage.report()
    assert report.exact(), report
    wait_parked(stage, 0)


@pytest.mark.core
def test_a_message_that_fits_no_broker_is_dead_and_redriven_when_it_fits(stage):
    stage.pg.set(outbox_relay__max_message_size="64kB")
    stage.pg.execute("SELECT outbox.emit('large', to_jsonb(repeat('x', 65500)))")      # too large only with its envelope
    wait_parked(stage, 1, "state = 'dead' AND reason = 'unfit' AND attempts = 0")
    stage.pg.execute("SELECT outbox.resend('relay', 'default')")
    wait_parked(stage, 1, "state = 'dead' AND reason = 'unfit'")
    stage.pg.set(outbox_relay__max_message_size="1MB")
    stage.pg.execute("SELECT outbox.resend('relay', 'default')")
    wait_parked(stage, 0)
    (message,) = read_queue(stage.broker, stage.queue, (), quiet=1)
    assert len(message.envelope["payload"]) == 65_500
    assert "outbox-late" not in message.headers, "an unordered event has no order to break"


# By hand

@pytest.fixture
def small_broker_limit(broker):
    limit = "application:set_env(rabbit, max_message_size, {0}), persistent_term:put(max_message_size, {0})"
    broker.evaluate(limit.format(100_000))
    yield
    broker.evaluate(limit.format(2**27))


def test_an_event_over_which_the_broker_closes_the_channel_is_dead_and_its_key_goes_on(stage, small_broker_limit):
    stage.pg.execute("SELECT outbox.emit('t', to_jsonb(i), 'thing', '1', initiator_id => CASE i WHEN 50 THEN repeat('x', 200000) END)"
                     "  FROM generate_series(1, 100) AS i")
    wait_parked(stage, 1, "state = 'dead' AND reason = 'unfit' AND last_error LIKE '%406%'")
    stage.wait_settled()
    numbers = [message.envelope["payload"] for message in read_queue(stage.broker, stage.queue, (), quiet=1)]
    assert list(dict.fromkeys(numbers)) == [number for number in range(1, 101) if number != 50]


def test_words_of_the_broker_that_it_cut_within_a_character_are_kept_as_text(stage):
    stage.broker.change_user("set_topic_permissions", "guest", "/", "outbox", "^good", ".*")
    try:
        for indent in ("", "x"):
            emit(stage, "плохо." + indent + "ё" * 110)
        wait_parked(stage, 2)
        errors = stage.pg.execute("SELECT convert_from(convert_to(last_error, 'UTF8'), 'UTF8') FROM outbox.parked")
        # RabbitMQ 4.0 cannot encode this reply. It closes the connection instead, which makes the event a dead letter.
        overflow = "method_field_shortstr_overflow" in stage.broker.log_text()
        assert all(("541 INTERNAL_ERROR" if overflow else "access to topic 'плохо.") in error for (error,) in errors)
    finally:
        stage.broker.change_user("clear_topic_permissions", "guest", "/")
    if overflow:
        stage.pg.execute("SELECT outbox.resend('relay', 'default')")
    wait_parked(stage, 0)


def test_events_of_a_topic_that_is_forbidden_for_a_while_wait_for_it_in_order(stage):
    stage.broker.change_user("set_topic_permissions", "guest", "/", "outbox", "^good", ".*")
    try:
        emit(stage, "bad.first", "1")
        emit(stage, "good.second", "1")
        emit(stage, "bad.first", "3")
        emit(stage, "good.third", "2", count=100)
        wait_parked(stage, 3)
        assert [(row[0], row[3]) for row in parked(stage)] == [("bad.first", "unroutable"), ("good.second", "waiting"), ("bad.first", "unroutable")]
        time.sleep(5)
        assert stage.stats()["reconnects"] <= 8, "it is tried less and less often"
        assert "access to topic" in stage.pg.value("SELECT max(last_error) FROM outbox.parked")
    finally:
        stage.broker.change_user("clear_topic_permissions", "guest", "/")
    wait_parked(stage, 0)
    assert stage.report().nothing_wrong()


def test_an_event_that_was_skipped_while_it_was_tried_stays_skipped(stage, only):
    only("good.#")
    emit(stage, "bad.type", "1")
    wait_parked(stage, 1)
    with stage.broker.suspended():
        stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
        wait_until(lambda: stage.stats()["in_flight"] == 1, 30, "it is tried once more")
        stage.pg.execute("SELECT outbox.skip_event('relay', 'default', event_id::text, 'x') FROM outbox.parked")
    stage.broker.declare(stage.queue, binding="#")
    assert read_queue(stage.broker, stage.queue, (), quiet=4) == []
    assert parked(stage) == [("bad.type", "1", "dead", "skipped", 0)]


@pytest.mark.server(connected=False)
def test_a_skipped_event_of_the_log_is_never_sent_and_its_key_goes_on(stage):
    for number in range(3):
        emit(stage, f"thing.{number}", "1")
    ids = [row[0] for row in stage.pg.execute("SELECT event_id::text FROM outbox.event ORDER BY id")]
    stage.pg.execute("SELECT outbox.skip_event('relay', 'default', %s, 'it breaks the consumer')", (ids[1],))
    for decision, of_all in ("discard_dead", ", older_than => '0'"), ("resend", ""):
        changed = stage.pg.value(f"SELECT outbox.{decision}('relay', 'default'{of_all})")
        assert changed == 0, "or the lane would send it after all, or twice"
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="the relay has not reached it yet"):
            stage.pg.execute(f"SELECT outbox.{decision}('relay', 'default', %s)", (ids[1],))
    stage.pg.execute("SELECT outbox.create_relay('other', '{\"start\": \"beginning\"}')")
    stage.pg.execute("SELECT outbox.skip_event('relay', 'other', %s, 'x')", (ids[1],))
    stage.pg.execute("SELECT outbox.drop_relay('other')")
    assert len(parked(stage)) == 1
    stage.connect_broker()
    stage.wait_settled()
    assert types(read_queue(stage.broker, stage.queue, ())) == ["thing.0", "thing.2"]
    error = stage.pg.value("SELECT last_error FROM outbox.parked WHERE state = 'dead' AND reason = 'skipped'")
    assert error == "skipped by postgres: it breaks the consumer"
    wait_until(lambda: stage.pg.value("SELECT outbox.discard_dead('relay', 'default', older_than => '0')") == 1, 10, "the lane has passed it")


def test_a_transaction_that_decides_about_parked_events_and_stays_open_stops_nobody(stage, only):
    only("good.#")
    emit(stage, "bad.type", "1")
    wait_parked(stage, 1)
    with stage.pg.connect(autocommit=False) as session:
        assert session.execute(GIVE_UP).fetchall() == [(True, 1)]
        pid = stage.lane_pid()
        emit(stage, "good.type", "2", count=100)
        emit(stage, "bad.type", "3")
        assert len(read_queue(stage.broker, stage.queue, (), quiet=3)) == 100
        wait_until(lambda: stage.stats()["backlog"] <= 1, 10, "what was delivered is on record")
        assert stage.lane_pid() == pid and stage.stats()["reconnects"] == 0
        session.rollback()
    wait_parked(stage, 2)
    stage.broker.declare(stage.queue, binding="#")
    wait_parked(stage, 0)
    assert types(read_queue(stage.broker, stage.queue, (), quiet=1)) == ["bad.type", "bad.type"]


def test_while_somebody_decides_about_parked_events_others_are_parked_and_flow_as_ever(stage, only):
    alter(stage, '{"batch_size": 10}')
    only("good.#")
    emit(stage, "bad.type", "1")
    wait_parked(stage, 1)
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SELECT outbox.alter_relay('default', '{\"max_parked\": 1000}')")
        session.execute("SELECT outbox.retry_now('relay', 'default')")
        returned = stage.stats()["returned"]
        emit(stage, "bad.type", "2", count=50)
        emit(stage, "good.type", "3")
        assert types(read_queue(stage.broker, stage.queue, (), quiet=3)) == ["good.type"]
        now = stage.stats()
        assert "being changed in a transaction that has not ended" in now["detail"]
        assert now["returned"] <= returned + 2, "only the new key and a retry that was in flight: what is being decided about is not tried"
        session.commit()
    wait_parked(stage, 51)


@pytest.mark.server(outbox_relay__progress_interval="60s")
@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_the_detail_blames_a_transaction_only_if_it_lasts_and_only_until_it_ends(stage, only, end):
    only("good.#")
    emit(stage, "good.type", "2")
    stage.wait_confirmed(1)
    with stage.pg.connect(autocommit=False) as session:
        began = time.monotonic()
        session.execute("SELECT outbox.retry_now('relay', 'default')")
        emit(stage, "bad.type", "1")
        wait_until(lambda: "has not ended" in (stage.stats()["detail"] or ""))
        blamed_after = time.monotonic() - began
        getattr(session, end)()
    wait_until(lambda: re.fullmatch('no queue takes routing key "bad.type": [^;]*', stage.stats()["detail"]), 15, "the true cause")
    assert blamed_after >= 1


def test_a_transaction_that_alters_the_relay_and_stays_open_holds_up_no_parked_event(stage, only):
    only("good.#")
    emit(stage, "bad.type", "1")
    wait_parked(stage, 1)
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SELECT outbox.alter_relay('default', '{\"max_parked\": 1000}')")
        stage.broker.declare(stage.queue, binding="#")
        wait_parked(stage, 0)
        session.commit()


def test_a_dump_carries_parked_events_and_the_restored_relay_sends_them_once_it_is_adopted(stage, only):
    only("good.#")
    stage.pg.set(outbox_relay__clock_offset="-600")
    emit(stage, "bad.type", "1", payload='{"n": 1.50}')
    emit(stage, "good.type", "1")
    emit(stage, "bad.type", "2")
    wait_parked(stage, 3)
    stage.pg.set(outbox_relay__clock_offset=None)
    stage.pg.execute("SELECT outbox.skip_event('relay', 'default', event_id::text, 'for the test')"
                     "  FROM (SELECT event_id FROM outbox.parked ORDER BY id DESC LIMIT 1) AS last")
    rows = parked(stage)
    dump = stage.pg.directory / "dump"
    stage.pg.run_client("pg_dump", "-f", dump)
    stage.pg.execute("DROP EXTENSION outbox_relay CASCADE")
    stage.pg.execute("CREATE DATABASE copy TEMPLATE template0")
    stage.pg.psql("-f", str(dump), dbname="copy")
    assert stage.pg.execute("SELECT event_type, entity_id, state, reason, attempts FROM outbox.parked ORDER BY id",
                            dbname="copy") == rows
    stage.broker.declare(stage.queue, binding="#")
    assert read_queue(stage.broker, stage.queue, (), quiet=2) == [], "nobody has adopted it"
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')", dbname="copy")
    wait_until(lambda: stage.broker.depth(stage.queue) == 2, 30, "they need no new event to be sent")
    stage.pg.execute("SELECT outbox.emit('good.new', '{}', 'thing', '1')", dbname="copy")
    messages = read_queue(stage.broker, stage.queue, (), quiet=5)
    assert types(messages) == ["bad.type", "good.type", "good.new"]
    assert b'"payload":{"n": 1.50}' in messages[0].body
    assert messages[0].id < messages[2].id
    assert stage.pg.execute("SELECT event_type, captured, settled, problem FROM outbox.verify('default')", dbname="copy") == [("good.new", 1, 1, None)]


def test_a_relay_begins_with_more_to_change_in_the_table_than_it_reads_at_a_time(stage, request):
    # Only the default exchange lets the lane tell from one event that no queue takes its routing key.
    request.addfinalizer(lambda: stage.broker.delete(queues=["good.first", "bad.behind"]))
    stage.broker.declare("good.first", exchange="")
    alter(stage, '{"batch_size": 1, "exchange": ""}')
    stage.pg.set(outbox_relay__stop_timeout="200ms")
    emit(stage, "worse.first", "1")
    emit(stage, "bad.behind", "1")
    wait_parked(stage, 2)
    emit(stage, "bad.behind", "2")
    wait_parked(stage, 2, "reason = 'unroutable'")
    with stage.broker.suspended():
        emit(stage, "good.first", "3")      # unsettled when the relay pauses: it is read again
        wait_until(lambda: stage.stats()["in_flight"] >= 1, 10, "it is in flight")
        emit(stage, "bad.behind", "4")      # and this one is passed meanwhile
        wait_parked(stage, 4)
        stage.pg.execute("SELECT outbox.pause_destination('relay', 'default')")
        wait_until(lambda: not stage.stats()["pid"], 10, "the lane has ended")
    # The next of its key comes to the head, of a routing key that no queue takes: the lane notes that as it begins.
    stage.pg.execute(f"{GIVE_UP} WHERE event_type = 'worse.first'")
    assert [row[3] for row in parked(stage)] == ["waiting", "unroutable", "unroutable"]
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    wait_until(lambda: stage.stats()["backlog"] == 0 and stage.stats()["in_flight"] == 0, 15, "what was left is read again")
    wait_parked(stage, 3, "reason = 'unroutable'")
    stage.broker.declare("bad.behind", exchange="")
    wait_parked(stage, 0)
    assert stage.broker.depth("bad.behind") == 3 and stage.broker.depth("good.first") > 0


# Crashes and speed

@pytest.mark.parametrize("ordering", ["strict", pytest.param("pipelined", marks=pytest.mark.long)])
def test_kills_of_the_lane_while_routing_keys_come_and_go_lose_nothing_and_strict_keeps_the_order(stage, only, note, ordering):
    alter(stage, f'{{"ordering": "{ordering}"}}')
    with stage.pg.connect() as session:
        workload.prepare(session)
    writers = Writers(stage.pg, count=4, duration=12)
    bindings = ["document.created", "document.updated", "document.deleted"]
    for round in range(4):
        _bind(stage, bindings, without=bindings[round % 3])
        time.sleep(1.5)
        stage.pg.kill(wait_until(lambda: running_lane(stage), 30, "a lane runs again"))
        time.sleep(1.5)
    writers.finish()
    _bind(stage, bindings)
    wait_until(lambda: not parked(stage) and stage.stats()["backlog"] == 0, 90, "everything is out")
    report = stage.report()
    note(report)
    assert not report.lost and not report.phantom, report
    if ordering == "strict":
        assert report.nothing_wrong(), report


def running_lane(stage):
    """The lane's pid; None while the server recovers from the last kill."""
    try:
        return stage.stats().get("pid")
    except psycopg.OperationalError:
        return None


def _bind(stage, bindings, without=None):
    with stage.broker.connect() as connection:
        channel = connection.channel()
        channel.queue_unbind(stage.queue, "outbox", "#")
        for binding in bindings:
            bind = channel.queue_unbind if binding == without else channel.queue_bind
            bind(stage.queue, "outbox", binding)


@pytest.mark.long
def test_twenty_thousand_parked_events_are_out_in_seconds(stage, only, note):
    only("good.#")
    stage.pg.execute("SELECT outbox.emit('bad.type', '{}', 'thing', (i % 5000)::text) FROM generate_series(1, 20000) AS i")
    wait_parked(stage, 20_000)
    note(f"{stage.stats()['memory'] / 2**20:.0f} MB with 20,000 parked")
    stage.broker.declare(stage.queue, binding="#")
    stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
    began = time.monotonic()
    wait_parked(stage, 0, timeout=38)
    note(f"{20_000 / (time.monotonic() - began):.0f} events/s out of the table")
    report = stage.report()
    assert report.exact(), report
