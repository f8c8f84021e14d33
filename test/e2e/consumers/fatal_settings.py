"""A setting that would end a client's session fails only the event of a handler or transform."""

import json
import re

import pytest

from harness import handlers, transforms
from harness.parked import alter
from harness.waiting import wait_until

KINDS = {
    "handler": lambda stage: handlers.create_relay(stage.pg),
    "inbox": lambda stage: handlers.create_inbox(stage.pg, stage.queue),
    "transform": lambda stage: alter(stage, json.dumps(transforms.SHAPE))}
PLACES = "function", "body", "role"


def error_of_one_event(stage, kind, place, setting, statement):
    """Runs the statement for one of three keys. The others must arrive, and that one too after the repair."""
    def wait_delivered(count):
        name = {"handler": "audit", "inbox": "in", "transform": "default"}[kind]
        wait_until(lambda: pg.value("SELECT delivered FROM outbox.destinations WHERE name = %s", (name,)) == count, 15)

    def has_exited():
        return re.search("(lane|inbox) FATAL", pg.log_text())

    pg = stage.pg
    pg.execute(transforms.SCHEMA)
    if place != "body":
        pg.execute({"function": f"ALTER FUNCTION app.on_event SET {setting}; ALTER FUNCTION app.shape SET {setting}",
                    "role": f"ALTER ROLE app SET {setting}"}[place])
    handlers.trap(pg, 1, f"SET {setting}; {statement}" if place == "body" else statement)
    KINDS[kind](stage)
    handlers.emit(pg, 3)
    wait_until(lambda: has_exited() or pg.execute("TABLE outbox.retries"), 15)
    assert not has_exited()
    wait_delivered(2)
    error = pg.value("SELECT last_error FROM outbox.parked UNION ALL SELECT last_error FROM outbox.inbox_parked")
    pg.execute("DELETE FROM app.trap")
    wait_delivered(3)
    return error


@pytest.mark.since(17)
@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("kind", KINDS)
def test_transaction_timeout_parks_the_slow_event(stage, kind, place):
    error = error_of_one_event(stage, kind, place, "transaction_timeout = 500", "SELECT pg_sleep(60)")
    assert "canceled after transaction_timeout" in error


@pytest.mark.parametrize("kind, place", [("handler", "function"), ("inbox", "body"), ("transform", "function")])
def test_exit_on_error_has_no_effect(stage, kind, place):
    assert "division by zero" in error_of_one_event(stage, kind, place, "exit_on_error = on", "SELECT 1 / 0")
