"""When a row moves to another tenant, that tenant's webhooks see none of its old values."""

import json
import random
import re
from collections import defaultdict

import pytest

from harness import seeds, sql_edition
from harness.receiver import create_webhook
from harness.waiting import wait_until

TABLES = """CREATE TABLE t (id int PRIMARY KEY, tenant int, project_id int, note text, deleted_at timestamptz);
            CREATE TABLE tags (t_id int, tag text, PRIMARY KEY (t_id, tag))"""
CONTEXT = {"workspace_id": "tenant", "initiator_id": "note"}
RULES = {"plain": {}, "hidden tenant": {"exclude": ["tenant", "project_id"]}, "coalescing": {"coalesce": True},
         "lists": {"lists": {"tags": {"table": "tags", "key": "t_id", "value": "tag"}}},
         "at commit": {"enrich": {"one": "SELECT 1"}}, "condition": {"condition": "deleted_at IS NULL"},
         "data_query": {"data_query": "SELECT * FROM t WHERE id = (coalesce($1, $2)).id", "serialize": "commit"}}
TENANTS = [("workspace_id", 1), ("workspace_id", 2), ("project_id", 1), ("project_id", 2)]
FORMS = {"envelope": {}, "batch": {"body": "batch"}, "transformed": {"transform": "whole"}, "deferred": {"max_backlog": 1}}


def move_rows(source, chance, reinserts):
    """Every write gives the row a new note and tag. Returns those that each tenant's rows have had."""
    owned = defaultdict(set)
    for number in range(60):
        key, workspace, project, value = chance.randint(1, 4), chance.randint(1, 2), chance.randint(1, 2), f"secret{number}x"
        source.execute(f"""
            DELETE FROM t WHERE id = {key} AND {reinserts and chance.random() < 0.3};
            INSERT INTO t VALUES ({key}, {workspace}, {project}, '{value}') ON CONFLICT (id) DO UPDATE
               SET (tenant, project_id, note) = ({workspace}, {project}, '{value}'),
                   deleted_at = {chance.choice(["now()", *["NULL"] * 5])};
            DELETE FROM tags WHERE t_id = {key}; INSERT INTO tags VALUES ({key}, '{value}')""")
        for tenant in ("workspace_id", workspace), ("project_id", project):
            owned[tenant].add(value)
    return owned


def wait_delivered(pg):
    wait_until(lambda: pg.value("SELECT bool_and(state = 'done') IS NOT FALSE FROM outbox.jobs"))
    pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: pg.value("SELECT sum(backlog + deferred) = 0 FROM outbox.webhooks"), 60)


@pytest.mark.core("plain")
@pytest.mark.parametrize("rule", [*RULES, "SQL edition"])
def test_no_webhook_gets_a_value_that_its_tenants_row_never_had(brokerless, make_server, receiver, rule):
    source = pg = brokerless
    pg.execute("CREATE FUNCTION whole(event jsonb, destination text) RETURNS jsonb RETURN event")
    create_webhook(pg, receiver, "all", critical=True)
    for option, tenant in TENANTS:
        for form, options in FORMS.items():
            create_webhook(pg, receiver, f"{option}.{tenant}.{form}", **{option: tenant}, **options)
    if rule == "SQL edition":
        source = sql_edition.install(sql_edition.stock_server(make_server))
        sql_edition.pull(pg, source)
    source.execute(TABLES)
    source.execute("SELECT outbox.track('t', %s)", (json.dumps(CONTEXT | RULES.get(rule, {})),))
    owned = move_rows(source, random.Random(seeds.chosen()), reinserts=rule in ("coalescing", "lists", "data_query"))
    wait_until(lambda: source is pg or not source.execute("TABLE outbox.event"))
    wait_delivered(pg)
    pg.execute("""SELECT outbox.replay('outbox.webhooks', '{"webhook": "workspace_id.1.envelope", "from": "beginning"}')""")
    wait_delivered(pg)

    logged = dict(pg.execute("SELECT event_id::text, payload FROM outbox.event"))
    assert all(request.json["payload"] == logged[request.json["event_id"]] for request in receiver.accepted("/all"))
    for option, tenant in TENANTS:
        for form in FORMS:
            bodies = b"".join(request.body for request in receiver.accepted(f"/{option}.{tenant}.{form}")).decode()
            seen = set(re.findall(r"secret\d+x", bodies))
            assert seen and seen <= owned[option, tenant], (option, tenant, form)


def test_a_workspace_keeps_the_old_values_of_a_move_between_its_projects(brokerless, receiver):
    pg = brokerless
    pg.execute(TABLES + """; INSERT INTO t VALUES (1, 7, 1, 'old'); SELECT outbox.track('t', '{"workspace_id": "tenant"}')""")
    create_webhook(pg, receiver, "workspace", workspace_id=7)
    create_webhook(pg, receiver, "project", workspace_id=7, project_id=2)
    pg.execute("UPDATE t SET project_id = 2, note = NULL")
    assert [receiver.wait(1, path)[0].json["payload"]["previous_attributes"] for path in ("/workspace", "/project")] == [
        {"project_id": 1, "note": "old"}, {}]


def test_hiding_the_old_values_changes_no_other_byte(brokerless, receiver):
    pg = brokerless
    value = r'{ "previous_attributes" : [1e400, 1.10, 123456789012345678901234567890], "\u0000}," : ' + "[" * 500 + "]" * 500 + "}"
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, tenant int, doc json)")
    pg.execute("INSERT INTO t VALUES (1, 7, %s)", (value.replace("1.10", '"secret"'),))
    pg.execute("""SELECT outbox.track('t', '{"workspace_id": "tenant"}')""")
    create_webhook(pg, receiver, "w", workspace_id=8)
    pg.execute("UPDATE t SET tenant = 8, doc = %s", (value,))
    payload = '{"data":{"id":1,"tenant":8,"doc":' + value + '},"previous_attributes":{}}'
    body = receiver.wait(1)[0].body.decode()
    assert payload in body and "secret" not in body


@pytest.mark.parametrize("rule", ["plain", "hidden tenant"])
def test_a_reconciled_move_shows_no_old_value(brokerless, receiver, rule):
    pg = brokerless
    pg.execute(TABLES + "; ALTER TABLE t ADD updated_at timestamptz DEFAULT now()")
    pg.execute("SELECT outbox.track('t', %s)", (json.dumps({"workspace_id": "tenant"} | RULES[rule]),))
    create_webhook(pg, receiver, "w", workspace_id=8)
    pg.execute("INSERT INTO t VALUES (1, 7, 1, 'secret')")
    pg.execute("SET session_replication_role = replica; UPDATE t SET tenant = 8, note = NULL, updated_at = now()")
    pg.execute("SELECT outbox.reconcile('t', since => now() - interval '1 hour')")
    assert b"secret" not in receiver.wait(1)[0].body


def test_a_merged_event_has_no_initiator_of_another_tenant_and_a_slug_is_no_move(brokerless, receiver):
    pg = brokerless
    pg.execute(TABLES + "; INSERT INTO t VALUES (1, 7, 1, 'secret'), (2, 8, 1, NULL)")
    pg.execute("CREATE TABLE u (id int PRIMARY KEY, tenant int)")
    pg.execute("SELECT outbox.track('t', %s)", (json.dumps(CONTEXT | {"coalesce": True}),))
    pg.execute("""SELECT outbox.track('u', '{"workspace_id": "tenant", "data_query": "SELECT ''acme'' AS tenant"}')""")
    create_webhook(pg, receiver, "w", workspace_id=8)
    pg.execute("""DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 8); INSERT INTO u VALUES (1, 8);
                  UPDATE t SET tenant = 7, note = 'secret' WHERE id = 2; DELETE FROM t WHERE id = 2""")
    bodies = b"".join(request.body for request in receiver.wait(3))
    assert b"secret" not in bodies and b"acme" in bodies
