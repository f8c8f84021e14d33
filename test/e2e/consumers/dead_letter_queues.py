"""health() reports the messages in QUEUE.dlq, for the queue of an inbox and for a watched queue."""

import json
import time

import pytest

from harness import handlers
from harness.handlers import assert_exact, create_inbox, emit, wait_inbox
from harness.parked import alter
from harness.stage import QUEUE
from harness.waiting import wait_until

DLQ = f"{QUEUE}.dlq"
USER = "restricted"


@pytest.fixture
def pg(stage, publish):
    stage.broker.declare(DLQ, exchange=None)
    publish({}, DLQ)
    stage.pg.execute(handlers.SCHEMA)
    yield stage.pg
    stage.broker.delete(queues=[DLQ])


@pytest.fixture
def user(stage):
    stage.broker.add_user(USER, "secret")
    yield stage.broker.url(USER, "secret")
    stage.broker.change_user("delete_user", USER)


def watch_and_consume(stage):
    alter(stage, json.dumps({"watch_queues": QUEUE}))
    create_inbox(stage.pg, QUEUE)
    emit(stage.pg, 1)
    assert_exact(stage.pg, 1)


def health(pg):
    return pg.execute("SELECT * FROM outbox.health()")[0]


@pytest.mark.core
def test_health_names_the_queue_and_counts_its_messages(stage, pg):
    watch_and_consume(stage)
    detail = f'dead letters in broker: 1 in queue "{DLQ}"'
    wait_until(lambda: health(pg) == ("degraded", [f"relay default: {detail}", f"inbox in: inbox {detail}"]), 15,
               "health reports the dead-letter queue")


@pytest.mark.long
def test_a_missing_one_is_no_problem_and_new_workers_do_not_ask_again(stage, pg):
    def refusals():
        return stage.broker.log_text().count(f"no queue '{DLQ}'")

    stage.broker.delete(queues=[DLQ])
    before = refusals()
    watch_and_consume(stage)
    wait_until(lambda: refusals() == before + 2)
    for worker in pg.pids("outbox_relay inbox") + pg.pids("outbox_relay lane"):
        pg.execute("SELECT pg_terminate_backend(%s, 30000)", (worker,))
    emit(pg, 1, first=2)
    assert_exact(pg, 2)
    time.sleep(7)
    assert (refusals(), health(pg)) == (before + 2, ("ok", []))


@pytest.mark.long
def test_one_that_hangs_delays_neither_events_nor_other_checks(stage, pg):
    with stage.broker.hanging(DLQ):
        watch_and_consume(stage)
        later = pg.value("SELECT now() + '2 s'")
        wait_until(lambda: pg.value("SELECT seen_at > %s FROM outbox.queue_stats()", (later,)))
        emit(pg, 1, first=2)
        assert_exact(pg, 2)
        assert health(pg) == ("ok", [])


@pytest.mark.long
@pytest.mark.server(connected=False)
def test_a_user_without_a_channel_to_spare_still_delivers(stage, pg, user):
    """The relay needs two channels, and the inbox one."""
    stage.broker.ctl("set_user_limits", USER, '{"max-channels": 3}')
    pg.set(outbox_relay__amqp_url=user)
    watch_and_consume(stage)
    time.sleep(15)
    wait_inbox(pg, "state = 'idle'")
    errors = "SELECT s.last_error_at, i.last_error_at FROM outbox.stats() AS s, outbox.inbox_stats() AS i"
    before = pg.execute(errors)
    time.sleep(7)
    emit(pg, 1, first=2)
    assert_exact(pg, 2)
    assert pg.execute(errors) == before
