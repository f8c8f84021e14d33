"""The option "transform" of a relay to a broker."""

import json

import psycopg
import pytest

from harness import handlers, transforms
from harness.consumer import read_queue
from harness.dead_letters import wait_dead
from harness.handlers import emit
from harness.parked import alter
from harness.transforms import SHAPE, by_key, shaped
from harness.waiting import wait_until


@pytest.fixture
def pg(stage):
    stage.pg.execute(transforms.SCHEMA)
    return stage.pg


def messages(stage):
    """All that the queue has, once the relay has settled the log."""
    stage.wait_settled()
    return read_queue(stage.broker, stage.queue, set())


def parked(pg):
    return pg.execute("SELECT entity_id, count(*), max(last_error) FROM outbox.parked GROUP BY 1 ORDER BY 1")


@pytest.mark.parametrize("options", [{}, {"ordering": "pipelined"}, {"body": "batch", "batch_events": 7}], ids=json.dumps)
@pytest.mark.core("{}")
def test_results_are_sent_in_order_and_null_counts_as_filtered(stage, pg, options):
    alter(stage, json.dumps(SHAPE | options))
    emit(pg, 3, 400)
    bodies = [message.envelope for message in messages(stage)]
    bodies = sum(bodies, []) if "body" in options else bodies
    assert (by_key(bodies, "n"), len(bodies), bodies[0]["to"]) == (shaped([1, 2, 3], 400), 960, "default")
    wait_until(lambda: stage.stats()["filtered"] == 240)
    assert pg.execute("SELECT * FROM outbox.verify('default') WHERE problem IS NOT NULL") == []
    assert "skipped" in pg.value("SELECT detail FROM outbox.event, outbox.trace(event_id) WHERE payload ->> 'n' = '5' LIMIT 1")


def test_text_is_sent_verbatim_and_celery_gets_the_result_as_its_argument(stage, pg):
    pg.execute("""CREATE FUNCTION verbatim(jsonb, text) RETURNS text STRICT RETURN E' é\\n' || ($1 ->> 'entity_id')""")
    alter(stage, '{"transform": "verbatim", "transform_timeout": "5s"}')
    emit(pg, 1)
    assert [message.body.decode() for message in messages(stage)] == [" é\n1"]
    celery = {"body": "celery", "task": "t", "task_keyword": "event", "exchange": "outbox"}
    with pytest.raises(psycopg.errors.WrongObjectType, match="needs JSON"):
        alter(stage, json.dumps(celery))
    alter(stage, json.dumps(celery | SHAPE))
    emit(pg, 1)
    assert [message.envelope for message in messages(stage)] == [[[], {"event": {"key": "1", "n": 1, "to": "default"}}, {}]]


@pytest.mark.parametrize("statement, error", [
    ("SELECT 1 / (($1 #>> '{payload,n}')::int - 3)", "division by zero"),
    ("SELECT pg_sleep(60) WHERE $1 #>> '{payload,n}' = '3'", "canceled after transform_timeout")], ids=["error", "hang"])
def test_a_failure_parks_only_the_rest_of_its_key(stage, pg, statement, error):
    handlers.trap(pg, 2, statement)
    alter(stage, json.dumps(SHAPE | {"transform_timeout": 1000}))
    emit(pg, 3, 12)
    bodies = [message.envelope for message in messages(stage)]
    assert by_key(bodies, "n") == shaped([1, 3], 12) | shaped([2], 2)
    ((key, count, last_error),) = wait_until(lambda: parked(pg))
    assert (key, count) == ("2", 10) and last_error.startswith(f"transform failed: {error}")
    shown = pg.psql("-c", "SET ROLE pg_monitor; SELECT * FROM outbox.stats(); SELECT * FROM outbox.problems()")
    assert "transform failed (SQLSTATE" in shown and error not in shown
    pg.execute("DELETE FROM app.trap; SELECT outbox.retry_now('relay', 'default')")
    wait_until(lambda: not parked(pg))
    assert by_key(bodies + [message.envelope for message in messages(stage)], "n") == shaped([1, 2, 3], 12)


def test_new_events_do_not_overtake_the_retries_of_their_key_when_pipelined(stage, pg):
    handlers.trap(pg, 1)
    alter(stage, json.dumps(SHAPE | {"ordering": "pipelined"}))
    emit(pg, 1, 20)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.parked") == 20)
    pg.execute("UPDATE app.trap SET statement = 'SELECT pg_sleep(0.025)'; SELECT outbox.retry_now('relay', 'default')")
    for n in range(21, 61):
        emit(pg, 1, first=n)
        pg.execute("SELECT pg_sleep(0.02)")
    wait_until(lambda: not parked(pg))
    assert by_key([message.envelope for message in messages(stage)], "n") == shaped([1], 60)


def test_a_transform_cannot_write_and_its_dead_events_do_not_stop_the_key(stage, pg):
    for key, statement in enumerate(["INSERT INTO app.counter VALUES ('x')", "SELECT outbox.emit('loop', '{}')",
                                     "RESET transaction_read_only; INSERT INTO app.counter VALUES ('x')"], 1):
        handlers.trap(pg, key, statement)
    alter(stage, json.dumps(SHAPE | {"on_dead": "release"}))
    emit(pg, 4, 3)
    wait_dead(pg, "relay", "default", 9, """SELECT outbox.emit('accepted', '{"n": 1}') FROM generate_series(1, 10)""")
    assert by_key([message.envelope for message in messages(stage) if message.envelope["key"]], "n") == shaped([4], 3)
    assert pg.value("SELECT count(*) FROM app.counter") == 0
    assert pg.value("SELECT count(*) FROM outbox.event WHERE event_type <> 'accepted'") == 12


def test_a_missing_function_stops_the_relay_and_uses_no_attempts(stage, pg):
    alter(stage, json.dumps(SHAPE))
    pg.execute("ALTER FUNCTION app.shape RENAME TO other")
    emit(pg, 1, 2)
    wait_until(lambda: "app.shape does not exist" in (stage.stats()["last_error"] or ""))
    wait_until(lambda: ("handler unavailable",) in pg.execute("SELECT problem FROM outbox.problems()"))
    pg.execute("ALTER FUNCTION app.other RENAME TO shape")
    assert by_key([message.envelope for message in messages(stage)], "n") == shaped([1], 2)
    assert stage.stats()["refused"] == 0
    pg.execute("CALL outbox.drain_destination('relay', 'default')")
    assert pg.value("""SELECT outbox.alter_relay('default', '{"transform": null}') ?| '{role, transform_timeout}'""") is False


def test_functions_and_options_that_cannot_work_are_refused(pg):
    pg.execute("CREATE FUNCTION number(jsonb, text) RETURNS int RETURN 1")
    for options, message in [
            ({"transform": "app.on_event"}, "does not exist"), ({"transform": "number"}, "returns a body"),
            ({"transform": "app.parts"}, "returns a set"), ({"transform": ""}, "must not be empty"),
            (SHAPE | {"body": "payload"}, "replaces the envelope"), (SHAPE | handlers.HANDLER, "does not apply"),
            (SHAPE | {"transform_timeout": 5001}, "invalid value"), ({"transform_timeout": 1}, 'needs "transform"'),
            (SHAPE | {"role": "pg_monitor"}, "permission denied")]:
        with pytest.raises(psycopg.Error, match=message) as error:
            pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps(options),))
        assert error.value.diag.message_hint
