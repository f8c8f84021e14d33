"""A destination that delivers nothing makes outbox.health() failing. A bad event among good ones does not."""

import time
from contextlib import closing

import pytest

from harness import clients, handlers
from harness.receiver import Receiver, create_webhook, wait_webhook
from harness.sources import problems
from harness.waiting import wait_until

GRACE = 2.1     # failures that last for fewer seconds are no problem
EMIT = "SELECT outbox.emit(%s, '{}', 'thing', %s)"
several_keys_or_a_busy_one = pytest.mark.parametrize("keys", [100, 1])


def reason_to_page(pg, problem):
    wait_until(lambda: (problems(pg), problems(pg, "1 s")) == ({problem: "degraded"}, {problem: "failing"}), 15,
               f'"{problem}" is degraded, and failing once events are late')
    reason, = pg.value("SELECT reasons FROM outbox.health('1 s')")
    return reason


def assert_no_page(pg):
    time.sleep(GRACE)
    assert set(problems(pg, "0").values()) == {"degraded"}


@several_keys_or_a_busy_one
@pytest.mark.server(bound=False)
@pytest.mark.core("100")
def test_a_relay_without_a_queue_pages(stage, keys):
    handlers.emit(stage.pg, keys, 2)
    assert 'no queue takes routing key "t"' in reason_to_page(stage.pg, "parked events")
    stage.pause()
    assert set(problems(stage.pg, "0").values()) == {"degraded"}


@several_keys_or_a_busy_one
def test_a_handler_whose_table_was_renamed_pages(brokerless, keys):
    pg = brokerless
    pg.execute(handlers.SCHEMA + "ALTER TABLE app.handled RENAME TO gone")
    handlers.create_relay(pg)
    handlers.emit(pg, keys, 2)
    reason = reason_to_page(pg, "held")
    assert reason.startswith("relay audit/0") and '"handled" does not exist' in reason
    shown = pg.psql("-c", "SET ROLE pg_monitor; SELECT outbox.health(), outbox.destination_status()")
    assert "42P01" in shown and "does not exist" not in shown
    pg.execute("ALTER TABLE app.gone RENAME TO handled; SELECT outbox.retry_now('relay', 'audit')")
    wait_until(lambda: problems(pg, "0") == {})


@several_keys_or_a_busy_one
def test_a_consumer_that_rejects_everything_pages(brokerless, keys):
    clients.create_relay(brokerless)
    handlers.emit(brokerless, keys, 2)
    with clients.client(brokerless) as client:
        for _ in range(30):
            client.fail() if client.receive(wait="50 ms") else client.session.commit()
        assert "it broke" in reason_to_page(brokerless, "held")


@several_keys_or_a_busy_one
def test_an_inbox_whose_table_was_renamed_pages(stage, keys):
    stage.pg.execute(handlers.SCHEMA + "ALTER TABLE app.handled RENAME TO gone")
    handlers.create_inbox(stage.pg, stage.queue)
    handlers.emit(stage.pg, keys, 2)
    assert '"handled" does not exist' in reason_to_page(stage.pg, "inbox stalled")
    assert "does not exist" not in stage.pg.psql("-c", "SET ROLE pg_monitor; SELECT outbox.health()")


@several_keys_or_a_busy_one
def test_the_worst_failing_webhook_is_named_and_pages_if_it_is_critical(brokerless, receiver, keys):
    pg, receiver.answer = brokerless, lambda request: 500
    for name in "z", "a":
        create_webhook(pg, receiver, name, critical=False)
        handlers.emit(pg, keys, 2)
    reason = 'webhook failures: 2 of the webhooks in outbox.webhooks, such as "z": HTTP status 500'
    wait_until(lambda: pg.execute("SELECT * FROM outbox.health()") == [("degraded", [reason])], 15, "the largest backlog is named")
    assert set(problems(pg, "1 s").values()) == {"degraded"}
    pg.execute("""SELECT outbox.alter_webhook('a', '{"critical": true}')""")
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.health('1 s') WHERE status = 'failing' AND reasons[1] ~ '\"a\": HTTP'"), 15)


def test_an_unreachable_receiver_pages_even_with_one_event(brokerless):
    with closing(Receiver()) as gone:
        create_webhook(brokerless, gone, "a")
    handlers.emit(brokerless, 1)
    wait_until(lambda: problems(brokerless) == {"webhook failures": "degraded"}, 15)
    assert problems(brokerless, "1 s")["webhook behind"] == "failing"


def test_a_bad_event_pages_nobody_as_the_last_one_or_with_its_key_behind_it(stage, receiver):
    pg, receiver.answer = stage.pg, lambda request: 500 if request.json["entity_id"] == "bad" else 200
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")
    pg.execute(handlers.SCHEMA)
    handlers.trap(pg, "bad")
    handlers.create_relay(pg, lanes=2)
    handlers.create_inbox(pg, stage.queue)
    create_webhook(pg, receiver, "a", retry_schedule=[1] * 60)
    for events in 1, 2:
        pg.execute(EMIT, ("t", "good"))
        handlers.wait_calls(pg, 2 * events)
        wait_webhook(pg, "a", f"delivered = {events}")
        pg.execute(EMIT, ("t", "bad"))
        wait_until(lambda n=events: pg.value("SELECT count(*) FROM outbox.destinations WHERE backlog = %s", (n,)) == 3)
        assert_no_page(pg)
        assert problems(pg) == {}
        assert all("by zero" in reason or "status 500" in reason for reason in pg.value("SELECT reasons FROM outbox.health('0')"))


@pytest.mark.server(bound=False)
def test_one_unroutable_key_pages_nobody_while_others_flow(stage):
    stage.pg.execute("SELECT outbox.declare_queue('default', %s, '{\"binding_keys\": [\"good\"]}')", (stage.queue,))
    for parked, names in enumerate((["good", "bad"], ["bad", "good"]), 1):
        for name in names:
            stage.pg.execute(EMIT, (name, name))
        wait_until(lambda n=parked: stage.stats()["parked"] == stage.stats()["confirmed"] == n)
        assert_no_page(stage.pg)
    stage.broker.delete(queues=[f"{stage.queue}.dlq"])
