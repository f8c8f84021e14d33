"""A webhook gets the events of a tenant only if it has that tenant, or says that it wants all."""

import json

import psycopg
import pytest

from harness import jobs, sources
from harness.receiver import alter_webhook, create_webhook, wait_webhook
from harness.sql_edition import apply_config
from harness.waiting import wait_until

TABLE = "CREATE TABLE t (id int PRIMARY KEY, workspace_id int); SELECT outbox.track('t')"


def emit(pg, *tenants):
    """The payloads count from 1."""
    pg.execute("SELECT outbox.emit('e', to_jsonb(n), 'thing', 'key', workspace_id => w)"
               " FROM unnest(%s::text[]) WITH ORDINALITY AS u (w, n)", (list(tenants),))


def received(pg, receiver, name):
    pg.execute(f"CALL outbox.drain_destination('webhook', '{name}')")
    return [request.json["payload"] for request in receiver.accepted(f"/{name}")]


def wait_page(pg):
    return wait_until(lambda: pg.execute("SELECT detail FROM outbox.problems()"
                                         " WHERE (problem, severity) = ('webhook needs tenant', 'failing')"))[0][0]


def test_a_call_that_would_subscribe_to_the_tenants_of_a_rule_is_refused(brokerless, receiver):
    pg = brokerless
    pg.execute(TABLE)
    for name, options in {"own": {"critical": True}, "w": {"workspace_id": 1}, "p": {"project_id": 1},
                          "e": {"entities": "e"}}.items():
        create_webhook(pg, receiver, name, **options)
    for call in (lambda: create_webhook(pg, receiver, "a"), lambda: create_webhook(pg, receiver, "a", critical=False),
                 lambda: alter_webhook(pg, "own", critical=None), lambda: apply_config(pg, webhooks={"own": {}}),
                 lambda: apply_config(pg, webhooks={"a": {"url": receiver.url}})):
        with pytest.raises(psycopg.errors.InvalidParameterValue, match='(?s)needs a tenant.*"critical": true'):
            call()
    for call in (lambda: alter_webhook(pg, "w", workspace_id=None, critical=True), lambda: alter_webhook(pg, "w", workspace_id=2),
                 lambda: apply_config(pg, webhooks={"w": {"critical": True}})):
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="cannot be changed"):
            call()
    assert pg.execute("SELECT * FROM outbox.apply_config(outbox.export_config())") == []


@pytest.mark.core
def test_a_webhook_waits_at_the_first_event_with_a_tenant_and_loses_none(brokerless, receiver):
    pg = brokerless
    create_webhook(pg, receiver, "customer", critical=False)
    create_webhook(pg, receiver, "own")
    emit(pg, None, "1", "2", None, "1", "1", "2", "1")
    for name in "customer", "own":
        wait_webhook(pg, name, "(state, delivered, deferred) = ('holding', 1, 7)")
    assert "outbox.alter_webhook(" in wait_page(pg) and '"own" waits at an event with a tenant' in pg.log_text()
    pg.set(outbox_relay__retention="1s")
    pg.restart()
    pg.execute("SELECT outbox.resume_destination('webhook', 'own')")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 0)
    assert pg.execute("SELECT * FROM outbox.apply_config(outbox.export_config())") == []
    assert "tenant" in pg.value("SELECT t::text FROM outbox.overflow, outbox.trace_event(event_id) AS t"
                                " WHERE payload::text = '2' AND name = 'own'")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="needs a tenant"):
        pg.execute("SELECT outbox.skip_event('webhook', 'own', event_id::text) FROM outbox.overflow WHERE payload::text = '2'")
    assert len(receiver.requests) == 2

    alter_webhook(pg, "customer", workspace_id=1)
    apply_config(pg, webhooks={"own": {"critical": True}})
    assert received(pg, receiver, "customer") == [1, 2, 5, 6, 8]
    assert received(pg, receiver, "own") == [*range(1, 9)]
    wait_until(lambda: pg.value("SELECT status = 'ok' FROM outbox.health()"))


def test_backfills_replays_and_later_rules_wait_too(brokerless, receiver):
    pg = brokerless
    for name in "backfilled", "replayed":
        create_webhook(pg, receiver, name, event_types="none")
    create_webhook(pg, receiver, "older")
    pg.execute(TABLE + "; INSERT INTO t VALUES (1, 1), (2, 2)")
    wait_webhook(pg, "older", "deferred = 2")
    for name in "backfilled", "replayed":
        alter_webhook(pg, name, event_types=None)
    jobs.backfill(pg, "t", webhook="backfilled")
    pg.execute("""SELECT outbox.replay('outbox.webhooks', '{"webhook": "replayed", "from": "beginning"}')""")
    names = "older", "backfilled", "replayed"
    for name in names:
        wait_webhook(pg, name, "(state, deferred) = ('holding', 2)")
    for name in names:
        alter_webhook(pg, name, workspace_id=2)
        assert [payload["data"]["id"] for payload in received(pg, receiver, name)] == [2]


def test_pulled_events_wait_too(brokerless, receiver, make_server):
    source = sources.open_source(make_server(shared_preload_libraries=""))
    sources.as_owner(source, sources.PLANE)
    sources.import_tables(brokerless, source.port)
    create_webhook(brokerless, receiver, "a")
    sources.adopt(brokerless)
    source.execute("INSERT INTO outbox (event_id, event_type, payload, workspace_id)"
                   " VALUES (gen_random_uuid(), 'e', '1', gen_random_uuid())")
    wait_page(brokerless)
    assert receiver.requests == []


def test_a_new_tenant_also_applies_to_stored_deliveries_and_dead_letters(brokerless, receiver):
    pg = brokerless
    create_webhook(pg, receiver, "a", critical=True)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, "1", "2", "1", "2", None, "1")
    wait_webhook(pg, "a", "backlog = 6")
    pg.execute("SELECT outbox.skip_event('webhook', 'a', event_id::text) FROM outbox.event WHERE payload::text IN ('2', '4')")
    wait_webhook(pg, "a", "dead = 2")
    alter_webhook(pg, "a", critical=None)
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    wait_page(pg)
    # As an earlier release has stored it. Only the log knows the tenant of this body, and it has lost the event.
    pg.execute("""UPDATE outbox.webhook_delivery SET message_id = gen_random_uuid(), body = %s, event_number = NULL
                   WHERE event_number = (SELECT id FROM outbox.event WHERE payload::text = '3')""", (json.dumps({"payload": 3}),))
    alter_webhook(pg, "a", workspace_id=1)
    assert received(pg, receiver, "a") == [1, 6]
    assert pg.execute("SELECT body, skipped FROM outbox.webhook_delivery") == [('{"payload": 3}', True)]


def test_the_move_of_a_row_to_no_tenant_waits_too(brokerless, receiver):
    pg = brokerless
    create_webhook(pg, receiver, "w")
    pg.execute("CREATE TABLE moved (id int PRIMARY KEY, workspace_id int); INSERT INTO moved VALUES (1, 7)")
    pg.execute("SELECT outbox.track('moved'); UPDATE moved SET workspace_id = NULL")
    wait_until(lambda: receiver.requests or pg.value("SELECT deferred FROM outbox.webhooks"))
    assert receiver.requests == []
