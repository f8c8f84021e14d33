"""Set-up and health() name what a rule needs but a logical replica does not get."""

import json
from collections.abc import Callable
from typing import Any, NamedTuple

import psycopg
import pytest

from harness import replicas
from harness.postgres import Postgres

TABLES = """
    CREATE TABLE orders (id int PRIMARY KEY, name text, state text, price int, total int GENERATED ALWAYS AS (price * 2) STORED);
    CREATE TABLE tags (order_id int, tag text, hidden bool, note text, PRIMARY KEY (order_id, tag));
    CREATE TABLE users (id int PRIMARY KEY, email text, secret text);
    CREATE TABLE admins (PRIMARY KEY (id)) INHERITS (users);
    CREATE VIEW addresses AS SELECT id, email FROM ONLY users;
    CREATE TABLE messages (id int PRIMARY KEY, type text, payload json, remark text);
    CREATE SCHEMA shop;
    CREATE TABLE shop.logs (id int PRIMARY KEY, line text) PARTITION BY HASH (id);
    CREATE TABLE logs_0 PARTITION OF shop.logs FOR VALUES WITH (MODULUS 1, REMAINDER 0)"""
TAGS = {"lists": {"tags": {"table": "tags", "key": "order_id", "value": "tag", "condition": "NOT hidden"}}}
ONLY_ID = {"columns": ["id"]}
VIA_ROOT = "WITH (publish_via_partition_root = true)"


class Case(NamedTuple):
    publications: list[str]
    rule: dict[str, Any] | None     # None: the table is adopted
    gaps: list[str]
    table: str = "orders"


def columns(table: str, names: str) -> str:
    return f"needs columns of table {table} that are not published: {names}"


def operations(table: str, names: str) -> str:
    return f"needs operations on table {table} that are not published: {names}"


def enrich(sql: str) -> dict[str, Any]:
    return ONLY_ID | {"enrich": {"extra": sql}}


CASES = {
    "whole tables": Case(["TABLE orders, tags, users"], enrich("SELECT min(email) FROM users") | TAGS, []),
    "captured columns": Case(["TABLE orders (id, name)"], {}, [columns("public.orders", "price, state")]),
    "excluded columns": Case(["TABLE orders (id, name)"], {"exclude": ["state", "price", "total"]}, []),
    "a generated column": Case(["TABLE orders (id)"], {"columns": ["id", "total"]}, [columns("public.orders", "price")]),
    "columns that are only read": Case(["TABLE orders (id)"],
                                       ONLY_ID | {"condition": "price > 0", "watch": "state", "project_id": "name"},
                                       [columns("public.orders", "name, price, state")]),
    "fields of the changed row": Case(["TABLE orders (id)"], enrich("CASE WHEN $2 IS NULL THEN (coalesce($1, $2)).name END"),
                                      [columns("public.orders", "name")]),
    "the whole changed row": Case(["TABLE orders (id, name, price)"], enrich("to_jsonb($1)"), [columns("public.orders", "state")]),
    "columns of a list": Case(["TABLE orders, tags (order_id, tag)"], TAGS, [columns("public.tags", "hidden")]),
    "columns behind a view": Case(["TABLE orders, ONLY users (id)"],
                                  enrich("SELECT min(email) FROM addresses JOIN orders USING (id)"),
                                  [columns("public.users", "email")]),
    "a star": Case(["TABLE orders, ONLY users (id)"], {"data_query": "SELECT * FROM ONLY users WHERE id = ($1).id"},
                   [columns("public.users", "email, secret")]),
    "a table that is read": Case(["TABLE orders"], enrich("SELECT min(email) FROM addresses"),
                                 ["reads table public.users, which no subscription replicates"]),
    "an inheritance child": Case(["TABLE orders, ONLY users"], enrich("SELECT count(*) FROM users"),
                                 ["reads table public.admins, which no subscription replicates"]),
    "a table of the replica": Case(["TABLE orders"], enrich("SELECT count(*) FROM only_here, pg_class"), []),
    "operations": Case(["TABLE orders WITH (publish = 'insert, update')"], {}, [operations("public.orders", "delete, truncate")]),
    "operations without a verb": Case(["TABLE orders WITH (publish = 'insert')"],
                                      {"verbs": {"update": None, "delete": None, "truncate": None}}, []),
    "operations of a list": Case(["TABLE orders", "TABLE tags WITH (publish = 'insert, update, truncate')"], TAGS,
                                 [operations("public.tags", "delete")]),
    "operations of two publications": Case(["TABLE orders WITH (publish = 'insert, update')",
                                            "TABLE orders WITH (publish = 'delete, truncate')"], {}, []),
    "a row filter": Case(["TABLE orders WHERE (id > 5)", "TABLE orders WITH (publish = 'insert')"], {},
                         ["needs all rows of table public.orders, but it is published with the filter (id > 5)"]),
    "a row filter that is the condition": Case(["TABLE orders WHERE (id > 5)"], {"condition": "(id > 5)"}, []),
    "a row filter beside a schema": Case(["TABLE orders WHERE (id > 5)", "TABLES IN SCHEMA public"], {}, []),
    "partitions through their root": Case([f"TABLES IN SCHEMA shop {VIA_ROOT}"], {}, [], "shop.logs"),
    "a partition whose root has a column list": Case([f"TABLE shop.logs (id) {VIA_ROOT}"], {},
                                                     [columns("public.logs_0", "line")], "logs_0"),
    "partitions by themselves": Case(
        ["ALL TABLES"], {}, ["misses a TRUNCATE of table shop.logs, which is published without publish_via_partition_root"],
        "shop.logs"),
    "an adopted table": Case(["TABLE messages (id, type) WITH (publish = 'insert')"], None, [columns("public.messages", "payload")],
                             "messages"),
}

Pair = tuple[Postgres, Postgres]


@pytest.fixture
def servers(make_server: Callable[..., Postgres], start_installed: Callable[..., Postgres]) -> Pair:
    source = make_server(**replicas.SOURCE, shared_preload_libraries="").start()
    replica = start_installed(**replicas.REPLICA)
    source.execute(TABLES)
    replica.execute(TABLES + "; CREATE TABLE only_here (); SELECT outbox.drop_relay('default')")
    return source, replica


def subscribe(servers: Pair, publications: list[str]) -> None:
    """Neither copies nor applies anything, which the comparison does not need."""
    source, replica = servers
    names = [f"p{number}" for number in range(len(publications))]
    for name, publication in zip(names, publications):
        source.execute(f"DROP PUBLICATION IF EXISTS {name}; CREATE PUBLICATION {name} FOR {publication}")
    replica.execute("DROP SUBSCRIPTION IF EXISTS app")
    replica.execute(f"CREATE SUBSCRIPTION app CONNECTION '{source.dsn()}' PUBLICATION {', '.join(names)}"
                    " WITH (streaming = on, copy_data = false, enabled = false)")


def warnings_of_set_up(replica: Postgres) -> list[str | None]:
    warnings = []
    with replica.connect() as session:
        session.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        session.execute("SELECT outbox.capture_replicated()")
    return warnings


def mismatches(replica: Postgres) -> list[str]:
    return [detail for detail, in replica.execute("SELECT detail FROM outbox.problems() WHERE problem = 'subscription mismatch'")]


def check(servers: Pair, case: Case) -> tuple[list[str | None], list[str]]:
    replica = servers[1]
    subscribe(servers, case.publications)
    if case.rule is None:
        replica.execute("SELECT outbox.adopt(%s)", (case.table,))
    else:
        replica.execute("SELECT outbox.track(%s, %s)", (case.table, json.dumps(case.rule)))
    found = warnings_of_set_up(replica), mismatches(replica)
    replica.execute("SELECT outbox.untrack(%s)", (case.table,))
    return found


def sentences(case: Case) -> list[str]:
    table = case.table if "." in case.table else f"public.{case.table}"
    return [f"the rule of table {table} {gap}" for gap in case.gaps]


def test_every_clause_of_a_publication_is_compared_with_the_rules(servers: Pair) -> None:
    """One pair of servers serves all cases, because starting them takes longer than a case."""
    assert {name: check(servers, case) for name, case in CASES.items()} == {
        name: (sentences(case), sentences(case)) for name, case in CASES.items()}


def test_a_column_that_only_the_source_generates_must_be_published(servers: Pair) -> None:
    servers[1].execute("ALTER TABLE orders ALTER total DROP EXPRESSION")
    case = Case(["TABLE orders"], {}, [columns("public.orders", "total")])
    assert check(servers, case) == (sentences(case), sentences(case))
    if servers[0].version_number() >= 180000:
        assert check(servers, Case(["TABLE orders WITH (publish_generated_columns = stored)"], {}, [])) == ([], [])


def test_set_up_names_an_unpublished_list_and_an_unavailable_source(servers: Pair) -> None:
    source, replica = servers
    subscribe(servers, ["TABLE orders"])
    replica.execute("SELECT outbox.track('orders', %s)", (json.dumps(TAGS),))
    source.stop()
    assert warnings_of_set_up(replica) == ['could not compare the rules with the publications of subscription "app"',
                                           "no subscription has 1 of the tracked or adopted tables, such as public.tags"]


def test_a_locked_table_neither_blocks_the_comparison_nor_hides_a_gap(servers: Pair) -> None:
    replica = servers[1]
    subscribe(servers, ["TABLE orders (id, name, price)"])
    replica.execute("SELECT outbox.track('orders'), outbox.capture_replicated()")
    with replica.connect(autocommit=False) as migration:
        migration.execute("LOCK orders")
        assert not replica.value("SELECT outbox.compare_with_source(oid) FROM pg_subscription")
        assert mismatches(replica) == ["the rule of table public.orders " + columns("public.orders", "state")]


def test_releases_that_skip_a_failed_commit_are_refused_and_reported(servers: Pair) -> None:
    replica = servers[1]
    releases = [150000, 150004, 160000, 160004, 160005, 160010, 170000, 180000]
    faulty = [release for release in releases if replica.value("SELECT outbox.skips_failed_commits(%s)", (release,))]
    assert faulty == [160000, 160004]

    subscribe(servers, ["TABLE orders"])
    replica.execute("SELECT outbox.track('orders'), outbox.capture_replicated()")
    definition = replica.value("SELECT pg_get_functiondef('outbox.skips_failed_commits'::regproc)")
    replica.execute(definition.replace("current_setting('server_version_num'::text)", "160004"))
    assert ["skips a transaction" in detail for detail in mismatches(replica)] == [True]
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="can lose replicated transactions"):
        replica.execute("SELECT outbox.capture_replicated()")
    assert replica.value("SELECT outbox.capture_replicated(false)") == 1
