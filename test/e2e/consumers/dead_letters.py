"""outbox.destinations, outbox.dead_letters, outbox.resend() and outbox.discard_dead(), used by an operator who is no superuser."""

import json
import time

import psycopg
import pytest

from harness import dead_letters, handlers, roles, sources, transforms
from harness.handlers import emit
from harness.receiver import create_webhook, first_arrivals, wait_webhook
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    return roles.with_operator(brokerless)


def ask(pg, sql, *parameters):
    return roles.run(pg, "oncall", sql, parameters or None)


def call(pg, expression, *parameters):
    return ask(pg, f"SELECT outbox.{expression}", *parameters)[0][0]


def wait_dead(pg, count):
    """Returns the event IDs, oldest first."""
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.dead_letters") == count, 30, f"there are {count} dead letters")
    return [event_id for event_id, in ask(pg, "SELECT event_id FROM outbox.dead_letters ORDER BY event_id")]


def kill_deliveries(pg, receiver, count, name="a", **options):
    """A permanent status ends the retries of an event that fails alone, so the events go one by one."""
    before = pg.value("SELECT count(*) FROM outbox.dead_letters")
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, name, retry_schedule=[1], **options)
    for number in range(1, count + 1):
        emit(pg, 1, first=number)
        dead = wait_dead(pg, before + number)
    return dead


class Failing:
    """A destination of one kind with three dead letters."""

    def __init__(self, kind, stage, receiver):
        self.kind, self.pg, self.receiver = kind, roles.with_operator(stage.pg), receiver
        self.name = {"relay": "audit", "webhook": "a", "inbox": "in"}[kind]
        self.pg.execute(handlers.SCHEMA)
        handlers.trap(self.pg, 1)
        if kind == "webhook":
            kill_deliveries(self.pg, receiver, 3)
        else:
            if kind == "relay":
                handlers.create_relay(self.pg)
            else:
                handlers.create_inbox(self.pg, stage.queue)
            emit(self.pg, 1, 3)
            dead_letters.wait_dead(self.pg, kind, self.name, 3)
        self.dead = wait_dead(self.pg, 3)

    def fix(self):
        self.pg.execute("DELETE FROM app.trap")
        self.receiver.answer = lambda request: 200

    def arrived(self):
        if self.kind == "webhook":
            return [request.json["payload"]["n"] for request in self.receiver.accepted()]
        return [n for n, in self.pg.execute("SELECT n FROM app.handled ORDER BY place")]

    def call(self, function, *arguments):
        return call(self.pg, f"{function}(%s, %s{', %s' * len(arguments)})", self.kind, self.name, *arguments)

    def wait_counts(self, backlog, dead, delivered):
        wait_until(lambda: ask(self.pg, "SELECT backlog, dead, delivered FROM outbox.destinations WHERE kind = %s AND name = %s",
                               self.kind, self.name) == [(backlog, dead, delivered)], 30, "outbox.destinations has the counts")


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
@pytest.mark.parametrize("kind", ["relay", "webhook", "inbox"])
@pytest.mark.core
def test_every_kind_is_listed_resent_and_discarded_in_the_same_way(stage, receiver, kind):
    failing = Failing(kind, stage, receiver)
    pg, (first, second, third) = failing.pg, failing.dead
    assert failing.dead == [event_id for event_id, in pg.execute("SELECT event_id::text FROM outbox.event ORDER BY id")]
    cause = "HTTP status 400" if kind == "webhook" else "division by zero"
    assert ask(pg, "SELECT DISTINCT kind, name, event_type, attempts > 0, strpos(error, %s) > 0, now() - died_at < '1 minute',"
                   " strpos(payload, '\"n\"') > 0 FROM outbox.dead_letters", cause) == [(kind, failing.name, "t", *[True] * 4)]
    assert ask(pg, "SELECT state, strpos(last_error, %s) > 0 FROM outbox.trace_event(%s) WHERE kind = %s AND name = %s",
               cause, first, kind, failing.name) == [("dead", True)]
    failing.wait_counts(0, 3, 0)
    assert "division" not in str(roles.run(pg, "oncall", "TABLE outbox.destinations"))

    failing.fix()
    assert failing.call("resend", second) == 1
    failing.wait_counts(0, 2, 1)
    assert failing.call("discard_dead", None, None, "1 hour") == 0
    assert failing.call("discard_dead", first, "a test") == 1
    assert f'1 events of {kind} "{failing.name}" were discarded by oncall' in pg.log_text() and "a test" in pg.log_text()
    assert wait_dead(pg, 1) == [third]

    failing.call("pause_destination")
    paused = f'{kind} "{failing.name}" is paused, so the events wait'
    assert roles.warnings(pg, "oncall", "SELECT outbox.resend(%s, %s)", (kind, failing.name)) == [paused]
    failing.wait_counts(1, 0, 1)
    wait_until(lambda: ask(pg, "SELECT kind FROM outbox.destinations WHERE state = 'paused' AND oldest_pending < now()")
               == [(kind,)])
    for function in ("resend", "discard_dead"):       # neither touches an event that is not dead
        assert roles.warnings(pg, "oncall", f"SELECT outbox.{function}(%s, %s, %s)", (kind, failing.name, third)) == [
            f'{kind} "{failing.name}" has no matching dead letter for event {third}', *[paused] * (function == "resend")]
        assert failing.call(function, *([None, None, "0"] if function == "discard_dead" else [])) == 0
    failing.call("resume_destination")
    failing.wait_counts(0, 0, 2)
    assert failing.arrived() == [2, 3]


def test_a_resent_delivery_goes_first_in_its_key_and_leaves_other_retries_alone(pg, receiver):
    dead, = kill_deliveries(pg, receiver, 1)
    pg.execute("""SELECT outbox.alter_webhook('a', '{"retry_schedule": [3600]}')""")
    receiver.answer = lambda request: 500
    emit(pg, 2, first=2)
    wait_until(lambda: pg.value("SELECT sum(attempts) FROM outbox.webhook_delivery WHERE NOT dead") == 2)
    receiver.answer = lambda request: 200
    assert call(pg, "resend('webhook', 'a', %s)", dead.upper()) == 1
    wait_webhook(pg, "a", "(backlog, dead, delivered) = (1, 0, 2)")
    assert [request.json["payload"]["n"] for request in receiver.accepted()] == [1, 2]
    assert first_arrivals(receiver.accepted()) == {"1": [1, 2]}
    assert pg.execute("SELECT attempts, next_attempt_at > now() + '50 minutes' FROM outbox.webhook_delivery") == [(1, True)]


def test_an_old_delivery_is_not_late_when_it_is_resent(pg, receiver):
    kill_deliveries(pg, receiver, 1)
    pg.execute("UPDATE outbox.webhook_delivery SET queued_at = now() - interval '3 days';"
               " SELECT outbox.pause_destination('webhook', 'a')")
    assert call(pg, "resend('webhook', 'a')") == 1
    wait_webhook(pg, "a", "(backlog, dead) = (1, 0)")
    assert ask(pg, "SELECT problem FROM outbox.problems()") == []


def test_the_dead_parts_of_a_transformed_event_are_resent_with_their_ids(pg, receiver):
    pg.execute(transforms.SCHEMA)
    receiver.answer = lambda request: 200 if request.json["part"] == 2 else 400
    create_webhook(pg, receiver, "a", retry_schedule=[1], **transforms.PARTS)
    emit(pg, 1, first=3)
    event_id = pg.value("SELECT event_id::text FROM outbox.event")
    assert wait_dead(pg, 2) == [event_id] * 2
    assert ask(pg, "SELECT name, state FROM outbox.trace_event(%s)", event_id) == [("a", "dead")]
    refused = {request.json["part"]: request.headers["webhook-id"] for request in receiver.requests}
    receiver.answer = lambda request: 200
    assert ask(pg, "SELECT outbox.resend(kind, name, event_id) FROM outbox.dead_letters") == [(2,), (0,)]
    assert [(request.json["part"], request.headers["webhook-id"]) for request in receiver.wait(3)[1:]] == [
        (1, refused[1]), (3, refused[3])]


def test_an_event_whose_transform_failed_is_transformed_when_it_is_resent(pg, receiver):
    pg.execute(transforms.SCHEMA)
    handlers.trap(pg, 1)
    create_webhook(pg, receiver, "a", retry_schedule=[1], **transforms.PARTS)
    emit(pg, 1, first=2)
    wait_webhook(pg, "a", "failed > 0")
    pg.execute("""SELECT outbox.emit('t', '{"n": 1}', 'thing', '2')""")
    dead, = wait_dead(pg, 1)
    assert "division by zero" in ask(pg, "SELECT error FROM outbox.dead_letters")[0][0]
    assert "division" not in str(ask(pg, "TABLE outbox.destinations"))
    pg.execute("DELETE FROM app.trap")
    assert call(pg, "resend('webhook', 'a', %s)", dead) == 1
    assert transforms.by_key([request.json for request in receiver.wait(3)], "part")["1"] == [(1,), (2,)]


def test_a_message_without_an_id_can_be_discarded_alone(stage, publish):
    pg = roles.with_operator(stage.pg)
    pg.execute(handlers.SCHEMA)
    handlers.create_inbox(pg, stage.queue)
    publish(b"\xff not JSON")
    publish(b"{}")
    first, second = wait_dead(pg, 2)
    assert ask(pg, "SELECT payload FROM outbox.dead_letters WHERE event_id = %s", first) == [("\\377 not JSON",)]
    assert call(pg, "discard_dead('inbox', 'in', %s)", first) == 1
    assert wait_dead(pg, 1) == [second]


def test_the_invalid_rows_of_a_pull_can_be_discarded_but_not_resent(pg, make_server):
    source = sources.open_source(make_server(shared_preload_libraries=""))
    sources.as_owner(source, sources.PLANE + "; INSERT INTO outbox (payload) VALUES ('1'), ('2')")
    sources.import_tables(pg, source.port)
    sources.adopt(pg)
    first, second = wait_dead(pg, 2)
    with pg.connect(options="-c search_path=remote") as session:
        assert session.execute("SELECT DISTINCT kind, name, dead FROM outbox.destinations JOIN outbox.dead_letters"
                               " USING (kind, name)").fetchall() == [("pull", "remote.outbox", 2)]
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="Insert corrected rows"):
        call(pg, "resend('pull', 'remote.outbox')")
    assert call(pg, "discard_dead('pull', 'remote.outbox', %s)", first) == 1
    pg.execute("SELECT outbox.untrack('remote.outbox')")
    assert wait_dead(pg, 1) == [second]
    assert call(pg, "discard_dead('pull', 'remote.outbox', older_than => '0')") == 1


def test_bad_input_is_refused_with_a_hint(pg, receiver):
    create_webhook(pg, receiver, "a")
    errors = psycopg.errors
    cases = {"'hook', 'a'": errors.InvalidParameterValue, "'a', 'webhook'": errors.InvalidParameterValue,
             "NULL, 'a'": errors.NullValueNotAllowed, "'webhook', NULL": errors.NullValueNotAllowed,
             "'webhook', 'a', '17'": errors.InvalidParameterValue, "'webhook', 'a', ''": errors.InvalidParameterValue,
             **{f"'{kind}', 'missing'": errors.UndefinedObject for kind in ("relay", "webhook", "inbox", "pull")}}
    calls = {f"{function}({arguments})": error for arguments, error in cases.items() for function in ("resend", "discard_dead")}
    calls["discard_dead('webhook', 'a', NULL)"] = errors.NullValueNotAllowed
    calls["discard_dead('webhook', 'a', older_than => '-1 day')"] = errors.InvalidParameterValue
    for expression, error in calls.items():
        with pytest.raises(error) as raised:
            call(pg, expression)
        assert raised.value.diag.message_hint, expression


def test_a_reader_of_dead_letters_cannot_see_pending_payloads(pg, receiver):
    create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, 1)
    wait_webhook(pg, "a", "backlog = 1")
    assert roles.warnings(pg, "oncall", """
        SET enable_indexscan = off; SET enable_bitmapscan = off;
        CREATE FUNCTION pg_temp.show(text) RETURNS boolean COST 0.0001 LANGUAGE plpgsql AS $$
            BEGIN RAISE WARNING USING MESSAGE = $1; RETURN true; END $$;
        SELECT FROM outbox.dead_letters WHERE pg_temp.show(payload)""") == []


def test_only_a_webhook_with_its_own_dead_retention_loses_dead_letters(pg, receiver):
    pg.set(outbox_relay__dead_retention="1s", outbox_relay__retention="10s")
    receiver.answer = lambda request: 400
    for name, options in {"keeps": {}, "later": {"dead_retention": "30 days"}, "expires": {"dead_retention": "2s"}}.items():
        create_webhook(pg, receiver, name, retry_schedule=[1], **options)
    assert pg.value("SELECT options -> 'dead_retention' FROM outbox.webhooks WHERE name = 'later'") == 30 * 86400
    emit(pg, 1)
    wait_dead(pg, 3)
    wait_webhook(pg, "expires", "(dead, failed) = (0, 2)", 30)
    assert ask(pg, "SELECT name FROM outbox.dead_letters ORDER BY 1") == [("keeps",), ("later",)]
    assert "older than its dead_retention" in pg.log_text()
    config = pg.value("SELECT outbox.export_config()")
    config["webhooks"]["later"]["dead_retention"] = "30 days"
    assert pg.execute("SELECT * FROM outbox.apply_config(%s)", (json.dumps(config),)) == []
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="dead_retention"):
        create_webhook(pg, receiver, "never", dead_retention=0)


def test_an_event_that_only_gets_429_stays_pending_and_is_reported(pg, receiver):
    receiver.answer = lambda request: (429, {"retry-after": 1}, b"")
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    emit(pg, 1)
    time.sleep(3)       # three times its schedule
    wait_webhook(pg, "a", "failed >= 3")
    assert ask(pg, "SELECT state, backlog, dead, last_error, now() - oldest_pending > '2 s' FROM outbox.destinations"
                   " WHERE kind = 'webhook'") == [("failing", 1, 0, "HTTP status 429", True)]
    assert ("failing", "webhook behind") in ask(pg, "SELECT severity, problem FROM outbox.problems('2 seconds')")


def test_resending_makes_a_webhook_drop_no_new_events(pg, receiver):
    kill_deliveries(pg, receiver, 2, max_backlog=2)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    assert [call(pg, "resend('webhook', 'a')") for _ in range(2)] == [2, 0]
    emit(pg, 1, first=3)
    wait_webhook(pg, "a", "(backlog, deferred, dead, dropped) = (3, 1, 0, 0)")
