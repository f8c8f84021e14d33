"""Rows move between tenants. Each tenant's copy ends equal to its own rows, and never has another tenant's value."""

import json
import random
import re

import pytest

from harness import seeds, sql_edition
from harness.receiver import create_webhook
from harness.waiting import wait_until

TAGS = "ARRAY(SELECT tag FROM tags WHERE t_id = (coalesce($1, $2)).id)"
ENRICH = {"tags": TAGS, "same": "(SELECT note FROM {table} WHERE id = (coalesce($1, $2)).id)", "was": "$2.note"}
OF_BOTH_EDITIONS = {"plain": {}, "hidden": {"exclude": ["workspace_id", "project_id"], "ordering_key": "workspace_id"},
                    "merged": {"coalesce": True}, "listed": {"lists": {"tags": {"table": "tags", "key": "t_id", "value": "tag"}}},
                    "merged_enriched": {"enrich": ENRICH, "coalesce": True}}
RULES = OF_BOTH_EDITIONS | {
    "enriched": {"enrich": ENRICH, "serialize": True}, "at_commit": {"enrich": ENRICH, "serialize": "commit"},
    "queried": {"serialize": "commit", "data_query": f"""SELECT {TAGS} AS tags, $2.note AS was,
                    (SELECT note FROM {{table}} WHERE id = (coalesce($1, $2)).id) AS note"""}}
TENANTS = [{"workspace_id": 1}, {"workspace_id": 2}, {"project_id": 1}, {"workspace_id": 2, "project_id": 2}]
FORMS = {"batch": {"body": "batch"}, "deferred": {"max_backlog": 1}, "mirror": {"mirror": True}}


def write(chance, tables, value):
    """Changes one row in all tables. Its note and its tag name the tenant that may see them."""
    key, workspace, project = chance.randint(1, 5), chance.randint(1, 2), chance.randint(1, 2)
    note = f"'w{workspace}p{project}n{value}'"
    upsert = f"""INSERT INTO {{0}} VALUES ({key}, {workspace}, {project}, {note})
                 ON CONFLICT (id) DO UPDATE SET (workspace_id, project_id, note) = ({workspace}, {project}, {note});"""
    delete = f"DELETE FROM {{0}} WHERE id = {key};"

    def in_all(statement):
        return "".join(map(statement.format, tables))
    untag = f"DELETE FROM tags WHERE t_id = {key};"
    if chance.random() < 0.2:
        return untag + in_all(delete)
    return (untag + in_all(upsert) + f"INSERT INTO tags VALUES ({key}, {note});"
            + in_all(f"UPDATE {{0}} SET note = note || 't' WHERE id = {key};"))


def wait_delivered(pg):
    wait_until(lambda: pg.value("SELECT bool_and(state = 'done') IS NOT FALSE FROM outbox.jobs"))
    pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
    wait_until(lambda: pg.value("SELECT sum(backlog + deferred) = 0 FROM outbox.webhooks"), 60)


def events_of(receiver, name):
    bodies = [request.json for request in receiver.accepted(f"/{name}")]
    return [event for body in bodies for event in (body if isinstance(body, list) else [body])]


def copy_of(events):
    copy = {}
    for event in events:
        table, verb = event["event_type"].split(".")
        if verb == "truncated":
            copy = {key: row for key, row in copy.items() if key[0] != table}
        elif verb == "deleted":
            copy.pop((table, event["entity_id"]), None)
        else:
            copy[table, event["entity_id"]] = event["payload"]["data"]["note"], event["payload"]["data"].get("tags")
    return copy


def rows_of(source, rules, tenant):
    own = " AND ".join(f"{column} = {value}" for column, value in tenant.items())
    return {(table, key): (note, tags if "tags" in json.dumps(rule) else None) for table, rule in rules.items()
            for key, note, tags in source.execute(
                f"SELECT id::text, note, ARRAY(SELECT tag FROM tags WHERE t_id = id) FROM {table} WHERE {own}")}


@pytest.mark.core("extension-24")
@pytest.mark.parametrize("transactions", [24, pytest.param(400, marks=pytest.mark.long)])
@pytest.mark.parametrize("edition", ["extension", "SQL edition"])
def test_each_copy_ends_equal_to_its_tenants_rows(brokerless, make_server, receiver, note, edition, transactions):
    source = pg = brokerless
    seed, rules, webhooks = seeds.chosen(), RULES, {}
    chance = random.Random(seed)
    if edition == "SQL edition":
        source = sql_edition.install(sql_edition.stock_server(make_server))
        rules = OF_BOTH_EDITIONS | {"enriched": {"enrich": ENRICH}}
        sql_edition.pull(pg, source)
        source.execute("GRANT pg_read_all_data TO ann")
    source.execute("CREATE TABLE tags (t_id int, tag text, PRIMARY KEY (t_id, tag))")
    for table, rule in rules.items():
        source.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, workspace_id int, project_id int, note text)")
        source.execute("SELECT outbox.track(%s, %s)", (table, json.dumps(rule).replace("{table}", table)))

    def add_webhooks(form, **options):
        added = {f"{form}.{number}": tenant for number, tenant in enumerate(TENANTS)}
        for name, tenant in added.items():
            create_webhook(pg, receiver, name, **tenant, **options)
        webhooks.update(added)
        return added

    for form, options in FORMS.items():
        add_webhooks(form, **options)
    truncate_at, backfill_at = chance.randrange(3, transactions - 6), chance.randrange(transactions)
    for number in range(transactions):
        source.execute("".join(write(chance, rules, f"{number}.{step}") for step in range(chance.randint(1, 4))))
        if number == truncate_at:
            source.execute(f"TRUNCATE tags, {', '.join(rules)}")
        if number == backfill_at and source is pg:
            for name in add_webhooks("backfilled", mirror=True):
                for table in rules:
                    pg.execute("SELECT outbox.backfill(%s, %s)", (table, json.dumps({"webhook": name})))
    wait_until(lambda: source is pg or not source.execute("TABLE outbox.event"))
    wait_delivered(pg)
    for name in add_webhooks("replayed", body="batch"):
        pg.execute("SELECT outbox.replay('outbox.webhooks', %s)", (json.dumps({"webhook": name, "from": "beginning"}),))
    wait_delivered(pg)

    counts = {"events": 0, "values": 0, "key-only deletes": 0, "truncates": 0, "rows": 0}
    for name, tenant in webhooks.items():
        events = events_of(receiver, name)
        values = re.findall(r"w(\d)p(\d)n", json.dumps(events))
        assert [value for value in values if not tenant.items() <= {
            "workspace_id": int(value[0]), "project_id": int(value[1])}.items()] == [], name
        assert "outbox-former" not in json.dumps(events)
        if not name.startswith(("mirror", "backfilled")):     # only a mirror orders a TRUNCATE among the rows
            events.sort(key=lambda event: event["id"])
        rows = rows_of(source, rules, tenant)
        assert copy_of(events) == rows, name
        data = [event["payload"]["data"] for event in events]
        for what, count in zip(counts, (len(events), len(values), [*map(list, data)].count(["id"]), data.count({}), len(rows))):
            counts[what] += count
    assert pg.value("SELECT sum(dead) FROM outbox.webhooks") == 0
    note(f"{edition}: {len(rules)} rules, {len(webhooks)} equal copies, no foreign value; {counts}, SEED={seed}")
