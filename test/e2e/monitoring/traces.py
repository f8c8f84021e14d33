"""outbox.trace_row(), trace_entity() and trace_event(): what has become of events at every destination."""

import re

import psycopg
import pytest

from harness import handlers, jobs, roles
from harness.dead_letters import wait_dead
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until

UUID = "0190aabb-ccdd-4eef-8000-00000000abcd"


@pytest.fixture
def pg(with_roles):
    return roles.with_operator(with_roles)


def ask(pg, sql, *parameters):
    return roles.run(pg, "oncall", sql, parameters or None)


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
@pytest.mark.core
def test_one_call_shows_the_events_of_a_row_at_every_destination(stage, receiver):
    pg = roles.with_operator(stage.pg)
    pg.execute(handlers.SCHEMA + "CREATE TABLE issues (id int PRIMARY KEY, workspace_id text); SELECT outbox.track('issues')")
    handlers.create_relay(pg, event_types="*.created")
    handlers.create_inbox(pg, stage.queue)
    handlers.trap(pg, 7, "SELECT 1 / ($1 ->> 'event_type' = 'issues.deleted')::int")
    receiver.answer = lambda request: 400 if (request.path, request.json["event_type"]) == ("/picky", "issues.created") else 200
    for name, options in {"all": {}, "picky": {"retry_schedule": [1]}, "paused": {"workspace_id": "w"},
                          "deletions": {"event_types": "*.deleted"}, "other tenant": {"workspace_id": "x"}}.items():
        create_webhook(pg, receiver, name.replace(" ", "-"), critical="workspace_id" not in options, **options)
    pg.execute("SELECT outbox.pause_destination('webhook', 'paused')")
    pg.execute("INSERT INTO issues VALUES (7, 'w'); DELETE FROM issues; SELECT outbox.emit('t', '{}', 'issues', '8')")
    create_webhook(pg, receiver, "too-late", critical=True)
    wait_dead(pg, "relay", "audit")
    wait_dead(pg, "inbox", "in")

    expected = [("issues.created", *step) for step in [
        ("relay", "default", "processed"), ("relay", "audit", "dead"),
        ("webhook", "all", "processed"), ("webhook", "deletions", "left out"), ("webhook", "paused", "parked"),
        ("webhook", "picky", "dead"), ("inbox", "in", "dead")]] + [("issues.deleted", *step) for step in [
            ("relay", "default", "processed"), ("relay", "audit", "left out"),
            ("webhook", "all", "processed"), ("webhook", "deletions", "processed"), ("webhook", "paused", "parked"),
            ("webhook", "picky", "processed"), ("inbox", "in", "processed")]]
    wait_until(lambda: ask(pg, "SELECT event_type, kind, name, state FROM outbox.trace_row('issues', '7')") == expected)
    assert ask(pg, "SELECT DISTINCT detail FROM outbox.trace_row('issues', '7') WHERE state IN ('dead', 'parked') ORDER BY 1") == [
        ("a call of outbox.resend() or outbox.discard_dead()",),
        ("a call of outbox.resume_destination(), because the webhook is paused",)]


@pytest.mark.parametrize("columns, row, other, key", [
    ("id text", "'it''s [7]'", "'IT''S [7]'", "it's [7]"),
    ("id uuid", f"'{UUID}'", "gen_random_uuid()", UUID.upper()),
    ('"A, b" int, id text', "7, 'a,\"é\"'", "7, 'a'", '[ 7, "a,\\"\\u00e9\\"" ]'),
    ('"A, b" uuid, id bigint', f"'{UUID}', 2 ^ 60", f"'{UUID}', 1", f'["{UUID.upper()}", {2 ** 60}]'),
], ids=["text", "uuid", "composite", "composite with uuid"])
def test_a_row_is_found_by_its_key(pg, columns, row, other, key):
    primary_key = '"A, b", id' if "," in columns else "id"
    pg.execute(f"CREATE TABLE t ({columns}, PRIMARY KEY ({primary_key})) PARTITION BY HASH (id);"
               " CREATE TABLE part PARTITION OF t FOR VALUES WITH (MODULUS 1, REMAINDER 0);"
               f""" SELECT outbox.track('t', '{{"entity": "thing"}}'); INSERT INTO t VALUES ({row}), ({other})""")
    first = pg.execute("SELECT event_id FROM outbox.event ORDER BY id LIMIT 1")
    for table in ("t", "part"):
        assert ask(pg, "SELECT event_id FROM outbox.trace_row(%s, %s)", table, key) == first


def test_since_and_max_events_select_the_latest_events(pg):
    emit = "SELECT outbox.emit('t', '{}', 'thing', '1', event_id => %s)"
    ids = [pg.value(emit, (None,))]
    middle = pg.value("SELECT now()")
    ids += [pg.value(emit, (given,)) for given in (UUID, None)]

    def found(arguments, *parameters):
        return [row[0] for row in ask(pg, f"SELECT event_id FROM outbox.trace_entity('thing', '1'{arguments})", *parameters)]

    assert found("") == found(", '-infinity'") == ids
    assert found(", max_events => 2") == found(", %s", middle) == ids[1:]
    assert found(", 'infinity'") == []


def test_a_ping_is_traced_only_to_its_webhook_and_an_unknown_event_to_nothing(pg, receiver):
    create_webhook(pg, receiver, "a", event_types="none")
    create_webhook(pg, receiver, "b")
    ping = pg.value("SELECT outbox.ping_webhook('a')")
    wait_webhook(pg, "a", "delivered = 1")
    wait_until(lambda: ask(pg, "SELECT kind, name, state FROM outbox.trace_event(%s)", ping) == [("webhook", "a", "processed")])
    assert ask(pg, "SELECT kind, name, state FROM outbox.trace_event(%s)", UUID) == [(None, None, "unknown")]


def test_bad_input_is_refused_with_a_hint(pg):
    pg.execute("CREATE TABLE one (id uuid PRIMARY KEY); CREATE TABLE two (a int, b uuid, PRIMARY KEY (a, b));"
               " SELECT outbox.track('one'), outbox.track('two')")
    for call, hint in {"trace_row('pg_class', '1')": "trace_entity", "trace_row('one', NULL)": "key",
                       "trace_row('one', '17')": 'UUID in column "id"', "trace_entity('a', NULL)": "both",
                       "trace_entity('a', '1', max_events => 1001)": "longer history",
                       **{f"trace_row('two', '{key}')": '["a", "b"]' for key in ("7", "7,a", "[7]", '[7, "a"]', "{}")}}.items():
        with pytest.raises(psycopg.Error) as raised:
            ask(pg, f"SELECT * FROM outbox.{call}")
        assert hint in raised.value.diag.message_hint, call


def test_an_event_that_no_webhook_got_does_not_look_delivered(pg, receiver):
    def trace(event_id):
        return ask(pg, "SELECT kind, state, detail FROM outbox.trace_event(%s) WHERE name IN ('a', 'outbox.webhooks')", event_id)

    create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    deferred = pg.value("SELECT outbox.emit('t', '{}')")
    wait_webhook(pg, "a", "deferred = 1")
    assert trace(deferred) == [("webhook", "parked", "a call of outbox.resume_destination(), because the webhook is paused")]

    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    skipped = pg.value("SELECT outbox.emit('t', '{}')")
    pg.execute("SELECT outbox.skip_event('relay', 'outbox.webhooks', event_id::text, 'wrong')"
               " FROM outbox.event WHERE event_id = %s", (skipped,))
    assert [row[:2] for row in trace(skipped)] == [("relay", "dead")]


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
def test_a_trace_says_when_the_filter_has_changed_since_the_event(pg, receiver):
    def trace(event_id):
        return ask(pg, "SELECT state, coalesce(detail ~ 'filter has changed', false) FROM outbox.trace_event(%s)"
                       " WHERE name IN ('a', 'sink')", event_id)

    def alter(options):
        pg.execute("SELECT outbox.alter_relay('sink', %(json)s), outbox.alter_webhook('a', %(json)s)", {"json": options})

    create_webhook(pg, receiver, "a")
    alter('{"event_types": "typo"}')
    missed = pg.value("SELECT outbox.emit('t', '{}')")
    pg.execute("CALL outbox.drain_destination('webhook', 'a')")
    alter('{"event_types": "typo"}')
    wait_until(lambda: trace(missed) == [("left out", False)] * 2)
    alter('{"event_types": "t"}')
    sent = pg.value("SELECT outbox.emit('t', '{}')")
    wait_until(lambda: trace(sent) == [("processed", False)] * 2)
    assert trace(missed) == [("processed", True)] * 2


@pytest.mark.parametrize("fresh_ids", [False, True])
def test_a_discarded_event_that_is_replayed_shows_both(pg, receiver, fresh_ids):
    def trace():
        return ask(pg, "SELECT state, detail FROM outbox.trace_entity('thing', '1') WHERE name IN ('a', 'audit')")

    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    create_webhook(pg, receiver, "a")
    each = "FROM outbox.destinations WHERE name IN ('a', 'audit')"
    pg.execute(f"SELECT outbox.pause_destination(kind, name) {each}")
    event = pg.value("SELECT outbox.emit('t', '{}', 'thing', '1')::text")
    wait_webhook(pg, "a", "backlog = 1")
    pg.execute(f"SELECT outbox.skip_event(kind, name, %s) {each}", (event,))
    wait_webhook(pg, "a", "dead = 1")
    pg.execute(f"SELECT outbox.resume_destination(kind, name) {each}")
    pg.execute("SELECT outbox.emit('later', '{}')")
    handlers.wait_calls(pg, 1)
    pg.execute("CALL outbox.drain_destination('relay', 'audit')")
    pg.execute(f"SELECT outbox.discard_dead(kind, name, %s) {each}", (event,))
    assert trace() == [("discarded", None)] * 2

    pg.execute(f"SELECT outbox.pause_destination(kind, name) {each}")
    replays = [jobs.replay(pg, "audit", event_types="t", fresh_ids=fresh_ids),
               jobs.replay(pg, "outbox.webhooks", webhook="a", event_types="t", fresh_ids=fresh_ids)]
    wait_until(lambda: [state for state, _ in trace()] == ["unclaimed", "parked"], 10)
    pg.execute(f"SELECT outbox.resume_destination(kind, name) {each}")
    wait_until(lambda: [state for state, _ in trace()] == ["processed"] * 2)
    for job, (_, detail) in zip(replays, trace()):
        assert re.fullmatch(f"it was discarded at .*, and job {job} has replayed it", detail)
    assert ask(pg, "SELECT detail FROM outbox.trace(%s) WHERE relay = 'audit'", event) == [
        (f"it was discarded; its replay by job {replays[0]} is processed",)]


def test_an_inbox_shows_the_replay_of_an_event_that_it_has_discarded(stage):
    def trace():
        return pg.execute("SELECT state, detail ~ 'discarded' FROM outbox.trace_entity('thing', '1') WHERE kind = 'inbox'")

    pg = stage.pg
    pg.execute(handlers.SCHEMA)
    handlers.trap(pg, 1)
    handlers.create_inbox(pg, stage.queue)
    handlers.emit(pg, 2)
    wait_dead(pg, "inbox", "in")
    pg.execute("SELECT outbox.discard_dead('inbox', 'in', older_than => '0'); DELETE FROM app.trap")
    assert trace() == [("discarded", None)]
    jobs.replay(pg, "default", fresh_ids=True)
    wait_until(lambda: trace() == [("processed", True)], 10)
