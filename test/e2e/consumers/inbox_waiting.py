"""An inbox that has to wait uses up no deliveries. `bash test/run rabbitmq4` repeats these on RabbitMQ 4."""

import time
from contextlib import closing, contextmanager

import pytest

from harness import handlers
from harness.handlers import assert_exact, create_inbox, emit, trap, wait_inbox
from harness.proxy import Proxy
from harness.waiting import wait_until

QUEUE = "limited"
CONSUMER_TIMEOUT = 1     # seconds


@contextmanager
def broker_settings(broker, **settings):
    """For the connections that are opened meanwhile."""
    for name, value in settings.items():
        broker.evaluate(f"persistent_term:put({name}, application:get_env(rabbit, {name})),"
                        f" application:set_env(rabbit, {name}, {value})")
    try:
        yield
    finally:
        for name in settings:
            broker.evaluate(f"{{ok, Old}} = persistent_term:get({name}), application:set_env(rabbit, {name}, Old)")


@pytest.fixture
def pg(stage):
    """Its events go to a queue that deletes a message at its third delivery."""
    stage.broker.declare(QUEUE, **{"x-queue-type": "quorum", "x-delivery-limit": 1})
    stage.pg.execute(handlers.SCHEMA)
    yield stage.pg
    stage.broker.delete(queues=[QUEUE])


@pytest.fixture
def impatient(broker):
    with broker_settings(broker, consumer_timeout=CONSUMER_TIMEOUT * 1000, channel_tick_interval=200):
        yield


@pytest.mark.parametrize("timeouts", [5, pytest.param(25, marks=pytest.mark.long)])
def test_an_inbox_at_max_parked_leaves_messages_in_the_queue(stage, pg, impatient, timeouts, note):
    trap(pg, 1)
    create_inbox(pg, QUEUE, max_parked=2, max_attempts=1000)
    emit(pg, 1, 10)
    wait_inbox(pg, "state = 'holding'")
    time.sleep(timeouts * CONSUMER_TIMEOUT * 1.2)
    parked, waiting = pg.value("SELECT parked FROM outbox.inbox_stats()"), stage.broker.depth(QUEUE)
    note(f"after {timeouts} consumer timeouts: {parked} parked and {waiting} in the queue, of 10")
    assert parked <= 4 and parked + waiting == 10
    pg.execute("DELETE FROM app.trap; SELECT outbox.retry_now('inbox', 'in')")
    assert_exact(pg, 10)


def test_an_inbox_that_stops_consuming_right_after_acknowledging_keeps_the_order(stage, pg):
    """Without a delivery limit, a quorum queue moves the deliveries that a cancellation overtakes to its end."""
    stage.broker.delete(queues=[QUEUE])
    stage.broker.declare(QUEUE, **{"x-queue-type": "quorum"})
    trap(pg, 1)
    emit(pg, 1, 1000)
    stage.wait_settled()
    with closing(Proxy(stage.broker.port)) as proxy:
        proxy.chunk, proxy.pause = 1 << 20, 0.15      # the acknowledgements and the cancellation arrive together
        pg.set(outbox_relay__amqp_url=f"amqp://guest:guest@127.0.0.1:{proxy.port}/%2f", outbox_relay__connect_timeout="20s")
        create_inbox(pg, QUEUE, max_parked=50, max_attempts=1000)
        wait_inbox(pg, "state = 'holding'")
        wait_until(lambda: pg.value("SELECT parked FROM outbox.inbox_stats()") + stage.broker.depth(QUEUE) == 1000)
        proxy.pause = 0
        pg.execute("DELETE FROM app.trap; SELECT outbox.retry_now('inbox', 'in')")
        assert_exact(pg, 1000)


def test_a_handler_that_outlasts_the_brokers_heartbeat_keeps_the_connection(stage, pg):
    trap(pg, 1, "SELECT pg_sleep(4)")
    with broker_settings(stage.broker, heartbeat=1):
        create_inbox(pg, QUEUE)
        emit(pg, 5, 2)
        assert_exact(pg, 10)
    wait_inbox(pg, "(state, duplicates) = ('idle', 0) AND last_error IS NULL", 5)


def test_messages_behind_a_slow_handler_are_stored_before_the_broker_takes_them_back(stage, pg):
    trap(pg, 1, "SELECT pg_sleep(0.5)")
    with broker_settings(stage.broker, consumer_timeout=15_000, channel_tick_interval=200):
        create_inbox(pg, QUEUE)
        emit(pg, 1, 40)
        assert_exact(pg, 40)
        emit(pg, 1, first=41)
        assert_exact(pg, 41)
    wait_inbox(pg, "(state, received, duplicates) = ('idle', 41, 0) AND last_error IS NULL", 5)


def test_keys_that_keep_timing_out_do_not_stop_the_inbox(stage, pg):
    pg.execute("INSERT INTO app.trap SELECT i::text, 'SELECT pg_sleep(5)' FROM generate_series(1, 30) AS i")
    create_inbox(pg, QUEUE, handler_timeout=500)
    emit(pg, 30)
    wait_inbox(pg, "(state, parked) = ('holding', 30) AND detail ~ 'keeps failing'")
    pg.execute("SELECT outbox.emit('t', '{}', 'thing', 'healthy')")
    handlers.wait_calls(pg, 1, 40)


OBSTACLES = {"lock": "BEGIN; LOCK outbox.inbox_seen", "missing handler": "ALTER FUNCTION app.on_event RENAME TO gone"}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_an_inbox_that_cannot_work_does_not_subscribe_again(stage, pg, impatient, obstacle):
    create_inbox(pg, QUEUE)
    wait_inbox(pg, "state = 'idle'")
    with pg.connect() as session:
        session.execute(OBSTACLES[obstacle])
        emit(pg, 5, 2)
        time.sleep(12 * CONSUMER_TIMEOUT)
        assert stage.broker.depth(QUEUE) == 10
        session.execute("ROLLBACK" if obstacle == "lock" else "ALTER FUNCTION app.gone RENAME TO on_event")
    assert_exact(pg, 10)
    wait_until(lambda: stage.broker.depth(QUEUE) == 0)


def test_an_inbox_that_waits_for_a_standby_does_not_subscribe_again(stage, pg, impatient):
    emit(pg, 5, 2)
    stage.wait_settled()
    stage.pause()
    pg.set(synchronous_standby_names="*", synchronous_commit="local")
    pg.restart()
    create_inbox(pg, QUEUE)
    wait_inbox(pg, "detail ~ 'standby'")
    time.sleep(8 * CONSUMER_TIMEOUT)
    assert stage.broker.depth(QUEUE) == 10


INTERRUPTIONS = {
    "alter": lambda pg, turn: pg.execute("SELECT outbox.alter_inbox('in', %s)", (f'{{"max_attempts": {30 + turn}}}',)),
    "pause": lambda pg, turn: (pg.execute("SELECT outbox.pause_destination('inbox', 'in')"),
                               wait_until(lambda: not pg.pids("outbox_relay inbox")),
                               pg.execute("SELECT outbox.resume_destination('inbox', 'in')")),
    "restart": lambda pg, turn: pg.restart(),
}


@pytest.mark.parametrize("interruption", INTERRUPTIONS)
def test_interruptions_return_a_message_to_the_queue_only_once(stage, pg, interruption):
    trap(pg, 1, "SELECT pg_sleep(0.2)")
    emit(pg, 1, 60)
    stage.wait_settled()
    create_inbox(pg, QUEUE)
    for turn in range(4):
        handlers.wait_calls(pg, handlers.calls(pg) + 2, 20)
        INTERRUPTIONS[interruption](pg, turn)
    pg.execute("DELETE FROM app.trap")
    assert_exact(pg, 60)


@pytest.fixture
def proxy(stage):
    with closing(Proxy(stage.broker.port)) as made:
        stage.pg.set(outbox_relay__amqp_url=f"amqp://guest:guest@127.0.0.1:{made.port}/%2f", outbox_relay__heartbeat="1s")
        yield made


@pytest.mark.long
def test_later_workers_also_discount_a_lost_consumer(stage, pg, proxy):
    """The broker keeps the lost connection's consumer, like one on a node that is down."""
    def is_consuming():
        return channel.queue_declare(QUEUE, passive=True).method.consumer_count == 2

    proxy.fakes_heartbeats = True
    with stage.broker.connect() as connection:
        channel = connection.channel()
        create_inbox(pg, QUEUE)
        wait_inbox(pg, "state = 'idle'")
        proxy.freeze()
        wait_until(is_consuming, 20, "the inbox has subscribed again")
        wait_inbox(pg, "detail ~ 'beside another consumer'")
        for interruption in "pause", "restart":
            INTERRUPTIONS[interruption](pg, 0)
            wait_until(is_consuming, 20, f"the inbox has subscribed after the {interruption}")


@pytest.mark.long
@pytest.mark.parametrize("queue, overlap", [(QUEUE, 3), ("everything", 0)], ids=["quorum", "classic"])
def test_another_consumer_is_not_taken_for_a_lost_one(stage, pg, proxy, queue, overlap):
    create_inbox(pg, queue, handler_timeout=1000)
    wait_inbox(pg, "state = 'idle'")
    with stage.broker.connect() as other:
        other.channel().basic_consume(queue, lambda *_: None)
        time.sleep(overlap)
        proxy.cut()
        time.sleep(8)
        wait_inbox(pg, "detail ~ 'has another consumer'", 10)


@pytest.mark.long
def test_a_pause_over_a_slow_link_loses_no_consumer(stage, pg, proxy):
    create_inbox(pg, QUEUE, handler_timeout=1000)
    wait_inbox(pg, "state = 'idle'")
    proxy.pause = 0.15
    pg.execute("SELECT outbox.pause_destination('inbox', 'in')")
    wait_until(lambda: not pg.pids("outbox_relay inbox"))
    proxy.fast()
    with stage.broker.connect() as other:
        other.channel().basic_consume(QUEUE, lambda *_: None)
        pg.execute("SELECT outbox.resume_destination('inbox', 'in')")
        wait_inbox(pg, "detail ~ 'has another consumer'", 10)


@pytest.mark.server(connected=False)
def test_an_inbox_consumes_without_passive_declarations_and_says_so(stage, pg):
    with stage.broker.refusing_passive_declarations() as url:
        pg.set(outbox_relay__amqp_url=url)
        with stage.broker.connect() as other:
            other.channel().basic_consume(stage.queue, lambda *_: None)
            create_inbox(pg, stage.queue)
            wait_inbox(pg, "detail ~ 'has another consumer, or has x-single-active-consumer'", 10)
        pg.execute("SELECT outbox.alter_inbox('in', jsonb_build_object('queue', %s::text))", (QUEUE,))
        emit(pg, 5, 2)
        assert_exact(pg, 10)
        wait_inbox(pg, "state = 'idle' AND detail ~ 'without counting'")
        assert "configure permission" in pg.log_text()
        assert pg.value("SELECT status FROM outbox.health()") == "ok"


def test_a_stream_is_refused(stage, pg):
    stage.broker.declare("stream", **{"x-queue-type": "stream"})
    try:
        create_inbox(pg, "stream")
        wait_inbox(pg, "state = 'backing off' AND detail ~ 'is a stream'", 10)
    finally:
        stage.broker.delete(queues=["stream"])
