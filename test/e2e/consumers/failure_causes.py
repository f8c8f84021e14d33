"""Whose fault a particular error is, what cures it, and what the operator learns. faults/failure_matrix.py has the shares."""

import json
import re
import socket
import time
from contextlib import ExitStack

import pytest

from harness import clients, handlers
from harness.breakable import KINDS, NAME
from harness.receiver import alter_webhook, create_webhook, wait_webhook
from harness.sources import problems
from harness.waiting import wait_until

TRANSFORM = "CREATE FUNCTION same(event jsonb, destination text) RETURNS jsonb LANGUAGE sql RETURN event"


@pytest.fixture
def pg(brokerless):
    brokerless.execute(handlers.SCHEMA)
    return brokerless


def parked(pg, table="parked"):
    return pg.execute(f"SELECT DISTINCT state, last_error FROM outbox.{table} WHERE attempts > 0 OR state = 'dead'")


def test_a_trigger_that_calls_itself_is_an_outage(stage):
    pg = stage.pg
    pg.execute(handlers.SCHEMA + """
        CREATE FUNCTION again() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO app.handled VALUES (0); RETURN NULL; END';
        CREATE TRIGGER again BEFORE INSERT ON app.handled FOR EACH ROW EXECUTE FUNCTION again();
        ALTER ROLE app SET max_stack_depth = '200kB'""")
    handlers.create_relay(pg)
    handlers.create_inbox(pg, stage.queue)
    handlers.emit(pg, 5)
    expected = [("parked", "handler failed: stack depth limit exceeded (SQLSTATE 54001)")]
    wait_until(lambda: parked(pg) == parked(pg, "inbox_parked") == expected, 10)
    pg.execute("DROP TRIGGER again ON app.handled")
    handlers.wait_calls(pg, 10)


def test_a_handler_cannot_raise_the_errors_that_the_relay_takes_for_its_own(pg):
    errors = ["query_canceled", "disk_full", "statement_too_complex", "untranslatable_character"]
    for key, name in enumerate(errors, 1):
        handlers.trap(pg, key, f"DO 'BEGIN RAISE {name}; END'")
    handlers.create_relay(pg)
    handlers.emit(pg, 5)
    handlers.wait_calls(pg, 1, 10)
    wait_until(lambda: {(state, error.split()[2]) for state, error in parked(pg)} == {("parked", name) for name in errors}, 10)


def test_an_event_that_jsonb_cannot_hold_is_dead_immediately(stage, receiver):
    pg = stage.pg
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1/32")
    pg.execute(f"{handlers.SCHEMA}{TRANSFORM}; CREATE TABLE notes (id int PRIMARY KEY, body json); SELECT outbox.track('notes')")
    pg.execute("""SELECT outbox.alter_relay('default', '{"transform": "public.same"}')""")
    handlers.create_relay(pg)
    create_webhook(pg, receiver, "a", transform="public.same")
    pg.execute(r"""INSERT INTO notes VALUES (1, '"\u0000"'); UPDATE notes SET body = '1'; DELETE FROM notes""")
    counts = "SELECT DISTINCT backlog, dead FROM outbox.destinations WHERE name <> 'outbox.webhooks'"
    wait_until(lambda: pg.execute(counts) == [(0, 2)], 10)
    for error, in pg.execute("SELECT error FROM outbox.dead_letters"):
        assert "cannot be converted to jsonb: unsupported Unicode escape sequence" in error
    assert handlers.calls(pg) == len(receiver.requests) == 1


def test_a_request_that_found_no_connection_keeps_probing(pg):
    """A listener whose queue is full drops further connection requests, as a firewall would."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, socket.create_connection(listener.getsockname()):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        pg.execute("""SELECT outbox.create_webhook('a', %s, '{"timeout": 200}')""", (url,))
        handlers.emit(pg, 1)
        for failures in range(1, 4):
            wait_webhook(pg, "a", f"failed = {failures}")
            assert pg.value("SELECT next_attempt_at < now() + interval '35 s' FROM outbox.retries")
            pg.execute("SELECT outbox.retry_now('webhook', 'a')")


@pytest.mark.parametrize("change", [{"headers": {"Authorization": "Bearer right"}}, {"secret": "whsec_" + "A" * 32}],
                         ids=["headers", "secret"])
def test_a_webhook_retries_when_its_options_change(pg, receiver, change):
    receiver.answer = lambda request: 401 if len(receiver.requests) == 1 else 200
    create_webhook(pg, receiver, "a", retry_schedule=[600])
    handlers.emit(pg, 1)
    wait_webhook(pg, "a", "failed = 1")
    alter_webhook(pg, "a", retry_schedule=[600], dead_retention=3600)
    time.sleep(0.3)
    assert len(receiver.requests) == 1
    alter_webhook(pg, "a", **change)
    wait_webhook(pg, "a", "delivered = 1", 10)


@pytest.mark.parametrize("kind, table", [("relay", "parked"), ("inbox", "inbox_parked")])
def test_a_handler_is_retried_when_its_role_is_corrected(stage, kind, table):
    pg = stage.pg
    pg.execute(handlers.SCHEMA + "REVOKE INSERT ON app.handled FROM app; ALTER ROLE postgres SET search_path = app, public")
    handlers.create_relay(pg) if kind == "relay" else handlers.create_inbox(pg, stage.queue)
    name = "audit" if kind == "relay" else "in"
    handlers.emit(pg, 1)
    wait_until(lambda: parked(pg, table))
    pg.execute("SELECT outbox.pause_destination(%s, %s)", (kind, name))
    wait_until(lambda: pg.value("SELECT state = 'paused' FROM outbox.destinations WHERE name = %s", (name,)))
    pg.execute(f"UPDATE outbox.{table} SET next_attempt_at = now() + interval '4 minutes'")
    pg.execute(f"""SELECT outbox.alter_{kind}(%s, '{{"role": "postgres"}}'), outbox.resume_destination(%s, %s)""",
               (name, kind, name))
    handlers.wait_calls(pg, 1, 10)


def test_new_options_end_a_consumers_backoff_and_wait_for_no_batch(pg):
    clients.create_relay(pg)
    handlers.emit(pg, 30)
    with clients.client(pg) as client:
        while client.receive(wait="0"):
            client.fail()
        pg.execute("UPDATE outbox.parked SET next_attempt_at = now() + interval '4 minutes'")
        client.session.commit()
        handlers.emit(pg, 31, first=2)
        assert len(client.receive()) == 1
        clients.alter_relay(pg, max_parked=5000)
        client.session.rollback()
        wait_until(lambda: len(client.receive(wait="0")) > 30 or client.session.rollback(), 5)


def test_two_blocked_keys_in_their_own_lanes_page_only_if_they_are_most_of_the_events(pg):
    def write(events):
        pg.execute("SELECT outbox.emit('t', '{}', 'thing', key) FROM unnest(%s::text[]) AS key", (events,))
        return problems(pg, "2 s")

    *bad, good = pg.value("SELECT array_agg(key) FROM (SELECT DISTINCT ON (outbox.lane_of_key(4, 0, 'thing', i::text, NULL))"
                          " i::text FROM generate_series(1, 20) AS i LIMIT 3) AS keys (key)")
    for key in bad:
        handlers.trap(pg, key)
    handlers.create_relay(pg, lanes=4)
    wait_until(lambda: write(bad + [good] * 10) and pg.value("SELECT sum(refused) >= 6 FROM outbox.stats()"), interval=0.3)
    assert write([good]) == {"parked events": "degraded"}
    wait_until(lambda: write([*bad * 10, good]) == {"held": "failing"}, 15, interval=0.3)


@pytest.mark.long
def test_an_event_that_ends_its_client_is_named(pg):
    clients.create_relay(pg)
    handlers.emit(pg, 1)
    for _ in range(3):
        with clients.client(pg) as client:
            client.receive()
    wait_until(lambda: problems(pg) == {"parked events": "degraded"}, 10)
    assert f"event {client.rows[0][2]} keeps ending its client" in pg.value("SELECT reasons[1] FROM outbox.health()")
    with clients.client(pg) as client:
        client.take(1)
    assert problems(pg) == {}


def test_a_consumer_whose_query_hides_every_event_pages(pg):
    clients.create_relay(pg)
    handlers.emit(pg, 10)
    with clients.client(pg) as client:
        def pages():
            client.receive(wait="100 ms", clause="WHERE entity_type = 'none'")
            client.ack_events()
            return problems(pg, "1 s") == {"held": "failing"}

        wait_until(pages, 15)


@pytest.mark.parametrize("kind", [pytest.param("RabbitMQ", marks=pytest.mark.long), "handler", "consumer",
                                  pytest.param("inbox", marks=pytest.mark.long)])
def test_dying_events_take_few_lines_of_the_log(brokerless, broker, kind):
    brokerless.set(outbox_relay__amqp_url=broker.url())
    with ExitStack() as resources:
        it = KINDS[kind](brokerless, broker, resources)
        options = {"max_attempts": 2} | ({} if kind == "inbox" else {"lanes": 4})
        it.execute(f"SELECT outbox.alter_{'inbox' if kind == 'inbox' else 'relay'}(%s, %s)", NAME, json.dumps(options))
        it.emit(f"bad {number}" for number in range(40))
        wait_until(lambda: it.emit(f"good {number}" for number in range(20)) and it.dead() == 40, 50, interval=0.3)
    assert 1 <= len(re.findall(rf"outbox_relay: \w+ {NAME}/\d: event", brokerless.log_text())) <= 2


@pytest.mark.long
@pytest.mark.server(bound=False)
def test_health_takes_no_quadratic_time_once_unroutable_events_exceed_work_mem(stage):
    pg = stage.pg
    pg.execute("""SELECT count(outbox.emit(CASE WHEN i < 60000 THEN 'a' ELSE 'b' END, '{}', 'thing', mod(i, 60000)::text))
                    FROM generate_series(0, 89999) AS i""")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.parked") == 90_000, 300, interval=1)
    with pg.connect() as session:
        session.execute("ANALYZE outbox.parked; SET work_mem = '64kB'; SET statement_timeout = '30 s'")
        assert session.execute("SELECT status FROM outbox.health('0')").fetchone() == ("failing",)
