"""When a row moves to another tenant, neither tenant's webhooks see a value of the other, and the former one loses the row."""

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


def seen_by(receiver, name):
    """In the order of the log."""
    events = sorted((request.json for request in receiver.accepted(f"/{name}")), key=lambda event: event["id"])
    return [(event["event_type"], event["payload"]["data"]) for event in events]


def track(pg, rule, table="t"):
    pg.execute("SELECT outbox.track(%s, %s)", (table, json.dumps({"workspace_id": "tenant"} | rule)))


KIND = "(coalesce($1, $2)).note"


@pytest.mark.parametrize("rule, removal, arrival", [
    ({"columns": ["id"], "initiator_id": "note"}, "t.deleted", "t.updated"),
    ({"verbs": {"update": None}}, "t.deleted", "t.created"),
    ({"variant": KIND, "verbs": {"delete": "gone"}}, "old.gone", "new.updated"),
    ({"condition": "tenant = 7"}, "t.deleted", None)])
def test_the_former_tenant_gets_only_the_key_and_others_get_one_event(brokerless, receiver, rule, removal, arrival):
    pg = brokerless
    pg.execute(TABLES + "; INSERT INTO t VALUES (1, 7, 1, 'old')")
    track(pg, rule)
    create_webhook(pg, receiver, "all", critical=True)
    create_webhook(pg, receiver, "former", workspace_id=7, event_types=removal)
    create_webhook(pg, receiver, "new", workspace_id=8)
    pg.execute("UPDATE t SET tenant = 8, note = 'new'")
    wait_delivered(pg)
    assert seen_by(receiver, "former") == [(removal, {"id": 1})]
    event = receiver.accepted("/former")[0].json
    assert (event["workspace_id"], event["initiator_id"]) == ("7", None)
    assert [[kind for kind, _ in seen_by(receiver, name)] for name in ("all", "new")] == [
        [arrival or removal], [arrival] if arrival else []]
    traced = pg.execute("SELECT name FROM outbox.trace_event(%s::uuid) WHERE kind = 'webhook' ORDER BY 1", (event["event_id"],))
    assert traced == [("all",), ("former",), *([("new",)] if arrival else [])]


@pytest.mark.parametrize("serialize, change", [
    ("commit", "UPDATE t SET note = 'own'; UPDATE t SET tenant = 8; INSERT INTO tags VALUES (1, 'secret'); DELETE FROM t"),
    ("commit", "UPDATE t SET note = 'own'; UPDATE t SET tenant = 8, project_id = 2; INSERT INTO tags VALUES (1, 'secret')"),
    (True, """WITH gone AS (DELETE FROM t RETURNING id), tagged AS (INSERT INTO tags VALUES (1, 'secret'))
              INSERT INTO t SELECT id, 8, 1 FROM gone""")],
    ids=["then deleted", "to another partition", "replaced in one statement"])
def test_a_query_that_runs_after_the_row_has_left_tells_the_former_tenant_nothing(brokerless, receiver, serialize, change):
    pg = brokerless
    pg.execute("""CREATE TABLE t (id int, tenant int, project_id int, note text, PRIMARY KEY (id, project_id))
                      PARTITION BY LIST (project_id);
                  CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); CREATE TABLE t2 PARTITION OF t DEFAULT;
                  CREATE TABLE tags (t_id int, tag text); INSERT INTO t VALUES (1, 7, 1)""")
    track(pg, {"entity_id": "id", "serialize": serialize,
               "enrich": {"tag": "SELECT tag FROM tags WHERE t_id = (coalesce($1, $2)).id"}})
    create_webhook(pg, receiver, "former", workspace_id=7)
    pg.execute(change)
    wait_delivered(pg)
    assert seen_by(receiver, "former") == [("t.deleted", {"id": 1})]


@pytest.mark.parametrize("rule", ["plain", "hidden tenant", "coalescing"])
def test_reconcile_tells_the_former_tenant(brokerless, receiver, rule):
    pg = brokerless
    pg.execute(TABLES + "; ALTER TABLE t ADD updated_at timestamptz DEFAULT now(); CREATE TABLE divisor AS SELECT 1 AS n")
    track(pg, RULES[rule] | {"ignore": ["updated_at"], "on_failure": "record", "enrich": {"one": "SELECT 1 / n FROM divisor"}})
    pg.execute("INSERT INTO t SELECT generate_series(1, 4), 7")
    create_webhook(pg, receiver, "former", workspace_id=7)
    create_webhook(pg, receiver, "new", workspace_id=8)
    pg.execute("SET LOCAL session_replication_role = replica; UPDATE t SET tenant = 8, updated_at = now() WHERE id = 1")
    pg.execute("UPDATE divisor SET n = 0; UPDATE t SET tenant = 8 WHERE id IN (2, 3); DELETE FROM t WHERE id = 4")
    pg.execute("UPDATE divisor SET n = 1; DELETE FROM t WHERE id = 3; INSERT INTO t VALUES (4, 8)")
    pg.execute("SELECT outbox.reconcile('t', since => now() - interval '1 hour')")
    wait_delivered(pg)
    assert sorted((kind, data["id"]) for kind, data in seen_by(receiver, "former")) == [("t.deleted", key) for key in (1, 2, 3, 4)]
    assert {data["id"]: kind != "t.deleted" for kind, data in seen_by(receiver, "new")} == {1: True, 2: True, 3: False, 4: True}


def test_an_event_of_a_whole_table_reaches_each_tenant_that_can_have_rows_in_it(brokerless, receiver):
    pg = brokerless
    pg.execute(";".join(f"CREATE TABLE {table} (id int PRIMARY KEY, tenant int)" for table in "tab"))
    pg.execute("CREATE TABLE internal (id int PRIMARY KEY); SELECT outbox.track('internal'); INSERT INTO b VALUES (1, 7)")
    for table, entity in ("t", "t"), ("a", "shared"), ("b", "shared"):
        track(pg, {"entity": entity}, table)
    create_webhook(pg, receiver, "workspace", workspace_id=7)
    create_webhook(pg, receiver, "project", project_id=1)
    pg.execute("TRUNCATE t, internal, a")
    create_webhook(pg, receiver, "mirror", workspace_id=7, mirror=True)
    pg.execute("SELECT outbox.capture_off('secret'); INSERT INTO t VALUES (1, 8); INSERT INTO internal VALUES (1)")
    wait_delivered(pg)
    assert [seen_by(receiver, name) for name in ("workspace", "project")] == [[("t.truncated", {}), ("outbox.uncaptured", {})], []]
    assert [(request.json["workspace_id"], request.json["initiator_id"]) for request in receiver.accepted()] == 3 * [("7", None)]


def test_only_the_new_tenant_gets_the_answers_without_the_old_row(brokerless, receiver):
    pg = brokerless
    pg.execute(TABLES + "; INSERT INTO t VALUES (1, 7, 1, 'old')")
    track(pg, {"columns": ["id"], "variant": "concat($2.note, '_', $1.note)", "enrich": {"was": "$2.note"}})
    create_webhook(pg, receiver, "all", critical=True)
    create_webhook(pg, receiver, "new", workspace_id=8, event_types="_new.updated")
    pg.execute("UPDATE t SET tenant = 8, note = 'new'")
    wait_delivered(pg)
    assert [seen_by(receiver, name) for name in ("all", "new")] == [
        [("old_new.updated", {"id": 1, "was": "old"})], [("_new.updated", {"id": 1, "was": None})]]
    assert ("new",) in pg.execute("SELECT name FROM outbox.event, outbox.trace_event(event_id)")


@pytest.mark.parametrize("layout", ["PRIMARY KEY (tenant, id))", "PRIMARY KEY (id, project_id)) PARTITION BY LIST (project_id);"
                                    " CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); CREATE TABLE t2 PARTITION OF t DEFAULT"],
                         ids=["the key has the tenant", "partitions"])
def test_an_entity_that_returns_under_another_key_is_withheld_only_if_its_tenant_differs(brokerless, receiver, layout):
    pg = brokerless
    pg.execute(f"CREATE TABLE t (id int, tenant int, project_id int, note text, {layout}")
    pg.execute("INSERT INTO t VALUES (1, 7, 1), (2, 7, 1)")
    track(pg, {"entity_id": "id", "serialize": "commit", "columns": ["id", "note"], "project_id": None,
               "enrich": {"now": "SELECT note FROM t WHERE id = (coalesce($1, $2)).id"}})
    create_webhook(pg, receiver, "w", workspace_id=7)
    pg.execute("""UPDATE t SET note = 'own'; DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 8, 2, 'secret');
                  UPDATE t SET project_id = 2 WHERE id = 2""")
    wait_delivered(pg)
    seen = seen_by(receiver, "w")
    assert [event for event in seen if event[1]["id"] == 1] == [("t.deleted", {"id": 1})]
    assert ("t.updated", {"id": 2, "note": "own", "now": "own"}) in seen


def test_a_replay_brings_no_partial_truncate_to_a_later_tenant(brokerless, receiver):
    pg = brokerless
    for table in "ab":
        pg.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, tenant int)")
        track(pg, {"entity": "shared", "columns": ["id"]}, table)
    pg.execute("""SELECT outbox.create_relay('keeps', '{"consumer": "postgres"}'); INSERT INTO a VALUES (1, 7); TRUNCATE b""")
    create_webhook(pg, receiver, "w", workspace_id=7)
    pg.execute("""SELECT outbox.replay('outbox.webhooks', '{"webhook": "w", "from": "beginning"}')""")
    wait_delivered(pg)
    assert seen_by(receiver, "w") == [("shared.created", {"id": 1})]
