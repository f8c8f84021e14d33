"""Pausing, resuming, retrying, skipping and draining any destination, by an operator who has only EXECUTE."""

import threading

import psycopg
import pytest

from harness import jobs, roles, sources, transforms
from harness.handlers import emit
from harness.receiver import create_webhook, wait_webhook
from harness.subjects import WITH_CONSUMER
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    return roles.with_operator(brokerless)


def messages(pg, sql, role="oncall"):
    """The notices and warnings of a statement, each with its hint."""
    return "\n".join(f"{notice.message}. {notice.hint or ''}" for notice in roles.notices(pg, role, sql))


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
@pytest.mark.parametrize("name", WITH_CONSUMER)
@pytest.mark.core
def test_every_kind_is_paused_retried_and_skipped_in_the_same_way(stage, receiver, name):
    subject = WITH_CONSUMER[name](stage, receiver)
    pg, kind = subject.pg, subject.kind
    assert "was not paused" in messages(pg, f"SELECT outbox.resume_destination('{kind}', 'a')")
    assert "no event that waits" in messages(pg, f"SELECT outbox.retry_now('{kind}', 'a')")
    subject.call("pause_destination", "a test")
    wait_until(lambda: subject.row("state") == ("paused",))
    assert "was already paused" in messages(pg, f"SELECT outbox.pause_destination('{kind}', 'a')")
    subject.call("resume_destination")

    subject.fail()
    blocker, _ = subject.emit(1), subject.emit(2)
    wait_until(lambda: subject.trace(blocker, "attempts > 0"))
    assert subject.call("skip_event", blocker, "a test") is True
    wait_until(lambda: subject.row("dead") == (1,))
    assert "has no pending event" in messages(pg, f"SELECT outbox.skip_event('{kind}', 'a', '{blocker}')")
    subject.repair()
    wait_until(lambda: subject.call("retry_now") is not None and subject.arrived() == [2], interval=0.5)

    assert subject.call("resend") == 0
    assert subject.call("resend", blocker) == 1
    wait_until(lambda: subject.arrived() == [2, 1])


def test_resuming_a_disabled_webhook_gives_no_warning(pg, receiver):
    receiver.answer = lambda request: 410
    create_webhook(pg, receiver, "a")
    emit(pg, 1)
    wait_webhook(pg, "a", "state = 'disabled'")
    assert messages(pg, "SELECT outbox.resume_destination('webhook', 'a')") == ""


def test_a_second_pause_keeps_the_reason(pg, receiver):
    create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a', 'moving'); SELECT outbox.pause_destination('webhook', 'a')")
    assert pg.value("SELECT pause_reason FROM outbox.webhook") == "moving"


def test_calls_for_a_webhook_say_that_the_relay_of_all_webhooks_is_paused(pg, receiver):
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", retry_schedule=[3600])
    event_id = pg.value("SELECT outbox.emit('t', '{}')")
    wait_webhook(pg, "a", "failed = 1")
    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    for verb in "resume_destination", "retry_now", "resend":
        assert "resume_destination('relay', 'outbox.webhooks')" in messages(pg, f"SELECT outbox.{verb}('webhook', 'a')")
    assert "not yet applied the skip" in messages(
        pg, f"SELECT outbox.skip_event('webhook', 'a', '{event_id}'), outbox.resend('webhook', 'a', '{event_id}')")


def test_an_unused_default_relay_has_nothing_to_skip(make_server, receiver):
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    pg.execute("CREATE EXTENSION outbox_relay")
    create_webhook(pg, receiver, "a")
    roles.with_operator(pg)
    event_id = pg.value("SELECT outbox.emit('t', '{}')")
    assert "has no pending event" in messages(pg, f"SELECT outbox.skip_event('relay', 'default', '{event_id}')")
    assert pg.execute("TABLE outbox.dead_letters") == []


def test_retrying_now_does_not_wait_for_the_schedule(pg, receiver):
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", retry_schedule=[3600])
    emit(pg, 1, 2)
    wait_webhook(pg, "a", "failed = 1")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match='webhook "a" still has pending events'):
        roles.run(pg, "oncall", "CALL outbox.drain_destination('webhook', 'a', '0.3 s')")
    receiver.answer = lambda request: 200
    assert roles.run(pg, "oncall", "SELECT outbox.retry_now('webhook', 'a')") == [(1,)]
    roles.run(pg, "oncall", "CALL outbox.drain_destination('webhook', 'a')")
    assert len(receiver.accepted()) == 2


@pytest.mark.parametrize("verb", ["retry_now", "resume_destination"])
def test_a_request_that_fails_after_the_repair_does_not_undo_it(pg, receiver, verb):
    def answer(request):
        is_first = request is next(each for each in receiver.requests if each.path == request.path)
        is_repaired.wait(60)
        return failures[request.path[1:]] if is_first else (200, {}, b'{"access_token": "t"}')

    is_repaired, later = threading.Event(), (503, {"retry-after": "3600"}, b"")
    failures = {"plain": 500, "later": later, "gone": 410, "token": later, "authorized": 200}
    receiver.answer = answer
    for name in ("plain", "later", "gone"):
        create_webhook(pg, receiver, name, retry_schedule=[3600], timeout=60000)
    create_webhook(pg, receiver, "authorized", timeout=60000,
                   auth={"token_url": f"{receiver.url}/token", "client_id": "me", "client_secret": "secret"})
    emit(pg, 1, 1)
    wait_until(lambda: len(receiver.requests) == 4)
    pg.execute(f"SELECT outbox.{verb}('webhook', name) FROM outbox.webhooks")
    wait_until(lambda: not pg.execute("TABLE outbox.webhook_change"))
    is_repaired.set()
    for name in ("plain", "later", "gone", "authorized"):
        wait_webhook(pg, name, "(state, delivered, failed) = ('active', 1, 1)", 20)


def test_a_request_that_hangs_during_a_retry_holds_back_no_other_key_and_uses_no_attempt(pg, receiver):
    may_fail = threading.Semaphore(0)
    receiver.answer = lambda request: may_fail.acquire(timeout=60) and 500 if request.body == receiver.requests[0].body else 200
    create_webhook(pg, receiver, "a", timeout=60000)
    emit(pg, 2, 1)
    wait_until(lambda: receiver.requests)
    pg.execute("SELECT outbox.retry_now('webhook', 'a')")
    receiver.wait(1, timeout=20)
    may_fail.release()
    wait_webhook(pg, "a", "(state, failed) = ('failing', 1)")
    assert pg.execute("SELECT attempts FROM outbox.webhook_delivery") == [(0,)]
    may_fail.release()


def test_a_pull_is_paused_and_resumed(pg, make_server):
    source = sources.open_source(make_server())
    sources.prepare(pg, source)
    sources.adopt(pg)
    sources.wait_pull(pg, "pid IS NOT NULL")
    roles.run(pg, "oncall", "SELECT outbox.pause_destination('pull', 'remote.outbox', 'a test')")
    wait_until(lambda: not pg.pids("outbox_relay pull"))
    sources.insert(source, 3)
    assert pg.execute("SELECT state, detail FROM outbox.destinations") == [("paused", "paused by oncall: a test")]
    assert sources.problems(pg) == {"pull paused": "degraded"}
    assert "is paused" in messages(pg, "SELECT outbox.retry_now('pull', 'remote.outbox')")
    assert sources.pending(source) == 3
    roles.run(pg, "oncall", "SELECT outbox.resume_destination('pull', 'remote.outbox')")
    sources.wait_drained(source)


def test_bad_calls_name_the_right_one(pg, receiver):
    create_webhook(pg, receiver, "a")
    hints = {**dict.fromkeys(("SELECT outbox.pause_destination('relay', 'a')", "SELECT outbox.resume_destination('relay', 'a')",
                              "SELECT outbox.retry_now('relay', 'a')", "CALL outbox.drain_destination('relay', 'a')"),
                             "Its kind is 'webhook'"),
             "SELECT outbox.pause_destination('hook', 'a')": "webhook",
             "SELECT outbox.skip_event('webhook', 'a', NULL)": "trace_row",
             "CALL outbox.drain_destination('webhook', 'b')": "outbox.webhooks",
             "CALL outbox.drain_destination('inbox', 'a')": "relay or webhook"}
    for statement, hint in hints.items():
        with pytest.raises(psycopg.Error) as raised:
            pg.execute(statement)
        assert hint in raised.value.diag.message_hint, statement


def test_resending_to_a_disabled_webhook_says_to_resume_it(pg, receiver):
    receiver.answer = lambda request: 410
    create_webhook(pg, receiver, "a", event_types="t")
    emit(pg, 1)
    wait_webhook(pg, "a", "state = 'disabled'")
    assert "outbox.resume_destination('webhook', 'a')" in messages(pg, "SELECT outbox.resend('webhook', 'a')")


def test_a_dead_event_is_transformed_again_but_a_retry_keeps_its_bytes(pg, receiver):
    pg.execute(transforms.SCHEMA)
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "a", retry_schedule=[1], **transforms.PARTS)
    emit(pg, 1)
    wait_webhook(pg, "a", "dead = 1")
    assert len(receiver.requests) > 1 and len({request.body for request in receiver.requests}) == 1
    pg.execute("CREATE OR REPLACE FUNCTION app.parts(event jsonb, destination text) RETURNS SETOF jsonb LANGUAGE sql"
               " AS $$ SELECT jsonb_build_object('fixed', event -> 'payload') $$")
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.resend('webhook', 'a')")
    resent, = receiver.wait(1)
    assert resent.json == {"fixed": {"n": 1}}
    assert resent.headers["webhook-id"] == receiver.requests[0].headers["webhook-id"]


def fail_second_result(pg, receiver, results):
    """Of one event's results, the second becomes a dead letter, and the others are delivered."""
    pg.execute(transforms.SCHEMA)
    receiver.answer = lambda request: 400 if request.json["part"] == 2 else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1], **transforms.PARTS)
    emit(pg, 1, first=results)
    wait_webhook(pg, "a", f"(delivered, dead) = ({results - 1}, 1)")


def test_resending_one_result_of_a_transform_repeats_no_other(pg, receiver):
    fail_second_result(pg, receiver, results=3)
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.resend('webhook', 'a')")
    pg.execute("CALL outbox.drain_destination('webhook', 'a')")
    assert [request.json["part"] for request in receiver.accepted()] == [1, 3, 2]


def test_a_fixed_transform_may_make_more_results(pg, receiver):
    fail_second_result(pg, receiver, results=2)
    pg.execute("CREATE OR REPLACE FUNCTION app.parts(event jsonb, destination text) RETURNS SETOF jsonb LANGUAGE sql"
               " AS $$ SELECT jsonb_build_object('part', generate_series(11, 14)) $$")
    pg.execute("SELECT outbox.resend('webhook', 'a')")
    pg.execute("CALL outbox.drain_destination('webhook', 'a')")
    assert [request.json["part"] for request in receiver.accepted()] == [1, 12, 13, 14]
    assert len({request.headers["webhook-id"] for request in receiver.accepted()}) == 4


def test_a_backfill_is_not_in_the_backlog_of_another_relay(with_roles):
    pg = with_roles
    pg.execute("""SELECT outbox.create_relay('other', '{"handler": "public.ignore"}'), outbox.pause_destination('relay', 'other');
                  CREATE TABLE t AS SELECT generate_series(1, 500) AS id; ALTER TABLE t ADD PRIMARY KEY (id);
                  SELECT outbox.track('t')""")
    jobs.wait(pg, pg.value("""SELECT outbox.backfill('t', '{"relay": "sink"}')"""))
    pg.execute("INSERT INTO t VALUES (0)")
    assert pg.value("SELECT backlog FROM outbox.destinations WHERE name = 'other'") == 1


@pytest.mark.server(bound=False)
def test_declaring_a_queue_retries_unroutable_events(stage):
    stage.broker.delete(queues=[stage.queue])
    emit(stage.pg, 1)
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.parked"))
    stage.pause()
    stage.pg.execute("UPDATE outbox.parked SET next_attempt_at = now() + '1 hour';"
                     " SELECT outbox.resume_destination('relay', 'default')")
    try:
        stage.pg.execute("SELECT outbox.declare_queue('default', 'late')")
        wait_until(lambda: stage.broker.depth("late") == 1, 30)
    finally:
        stage.broker.delete(queues=["late", "late.dlq"])


def test_a_filter_that_matches_no_rule_gets_a_notice_with_the_nearest_type(pg, receiver):
    def filter_by(types):
        return messages(pg, f"""SELECT outbox.alter_webhook('a', '{{"event_types": {types}}}')""", "postgres")

    pg.execute("CREATE TABLE issues (id int PRIMARY KEY); CREATE TABLE projects (id int PRIMARY KEY);"
               " SELECT outbox.track('issues'), outbox.track('projects')")
    create_webhook(pg, receiver, "a")
    assert 'match "issue.*". The nearest type is "issues.created"' in filter_by('"issue.*"')
    assert '"projects.deleted"' in filter_by('["issues.*", "project.deleted"]')
    assert filter_by('["issues.*", "!other.*", "outbox.webhook.disabled"]') == ""
    assert "nearest" in messages(pg, """SELECT outbox.create_relay('r', '{"event_types": "issue.*"}')""", "postgres")
