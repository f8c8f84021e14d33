"""Which locks a migration takes for the sake of a rule, and in which order."""

import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable

import pytest

from harness.postgres import Postgres
from harness.waiting import wait_blocked

SCHEMA = """
    CREATE TABLE orders (id int PRIMARY KEY, status text);
    CREATE TABLE status (label text);
    CREATE VIEW labels AS TABLE status;
    CREATE VIEW outer_labels AS TABLE labels;
    CREATE MATERIALIZED VIEW stored_labels AS TABLE status;
    CREATE SCHEMA other;
    CREATE TABLE other.status (label text);
    CREATE TABLE parts (id int PRIMARY KEY, name text) PARTITION BY LIST (id);
    CREATE TABLE parts_1 PARTITION OF parts FOR VALUES IN (1);
    CREATE TABLE parts_2 PARTITION OF parts FOR VALUES IN (2);
    CREATE TABLE tags (part_id int, tag text) PARTITION BY LIST (part_id);
    CREATE TABLE tags_1 PARTITION OF tags DEFAULT;
    CREATE TRIGGER own BEFORE UPDATE ON tags FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
    CREATE INDEX tags_index ON tags (part_id);
    INSERT INTO parts VALUES (1), (2);
    INSERT INTO tags VALUES (1);
"""
LISTS = {"lists": {"tags": {"table": "tags", "key": "part_id", "value": "tag"}}}
RENAME = "UPDATE parts_1 SET name = random()"
RETAG = "UPDATE tags_1 SET tag = random()"


@pytest.fixture
def pg(start_installed: Callable[..., Postgres]) -> Postgres:
    server = start_installed(outbox_relay__databases="none")
    server.execute(SCHEMA)
    return server


def track(pg: Postgres, table: str, rule: dict[str, Any]) -> None:
    pg.execute("SELECT outbox.track(%s, %s)", (table, json.dumps(rule)))


def blocks_writers(pg: Postgres, migration: str, table: str = "orders") -> bool:
    with pg.connect() as session, session.transaction(force_rollback=True):
        session.execute(migration)
        return pg.value("SELECT count(*) > 0 FROM pg_locks WHERE relation = %s::regclass AND mode ~ 'Exclusive'", (table,))


def test_only_a_table_that_a_rule_reads_blocks_the_rules_writers(pg: Postgres) -> None:
    reads = {
        "($1).status": False,
        "(SELECT max(status.label) FROM other.status)": False,
        "(SELECT max(status.label) FROM stored_labels AS status)": False,
        "(WITH status AS (SELECT 1 AS n) SELECT n FROM status)": False,
        "(WITH RECURSIVE a AS (TABLE status), status AS (SELECT 1 AS n) SELECT n FROM a)": False,
        "(SELECT max(label) FROM status) -- a comment": True,
        "(SELECT max(label) FROM public.status)": True,
        "(SELECT max(label) FROM outer_labels)": True,
        "(WITH status AS (TABLE status) SELECT max(label) FROM status)": True,
        "(WITH status AS (SELECT 'a') TABLE status) || (SELECT max(label) FROM status)": True,
        "EXISTS (SELECT FROM parts JOIN LATERAL (SELECT 'a' UNION TABLE status) AS s ON true)": True,
    }
    found = {}
    for sql in reads:
        track(pg, "orders", {"enrich": {"extra": sql}})
        found[sql] = blocks_writers(pg, "TRUNCATE status")
    assert found == reads


def test_a_query_reads_the_partitions_of_its_tables_and_follows_the_rules_search_path(pg: Postgres) -> None:
    track(pg, "orders", {"data_query": "SELECT count(*) FROM status, parts;", "search_path": "other, public"})
    tables = ["other.status", "public.status", "parts_1"]
    assert [blocks_writers(pg, f"TRUNCATE {table}") for table in tables] == [True, False, True]


def test_a_manual_trigger_reads_the_tables_of_its_own_schema(pg: Postgres) -> None:
    pg.execute("""CREATE TRIGGER manual AFTER INSERT ON orders FOR EACH ROW
                  EXECUTE FUNCTION outbox.capture('{"enrich": {"extra": "(SELECT max(label) FROM status)"}}')""")
    assert blocks_writers(pg, "TRUNCATE status")
    assert not blocks_writers(pg, "SET LOCAL search_path = other; TRUNCATE status")


def test_a_role_blocks_only_the_writers_of_tables_that_it_could_lock_itself(pg: Postgres) -> None:
    pg.execute("CREATE ROLE neighbor; ALTER TABLE status OWNER TO neighbor; GRANT SELECT ON orders TO neighbor")
    track(pg, "orders", {"enrich": {"extra": "(SELECT max(label) FROM status)"}})
    assert not blocks_writers(pg, "SET LOCAL ROLE neighbor; TRUNCATE status")
    pg.execute("GRANT UPDATE ON orders TO neighbor")
    assert blocks_writers(pg, "SET LOCAL ROLE neighbor; TRUNCATE status")


@pytest.mark.parametrize("rule, write, migration", [
    (LISTS, RENAME, "ALTER TABLE parts ADD rank int"),
    (LISTS, RENAME, "ALTER TABLE parts DETACH PARTITION parts_1"),
    (LISTS, RENAME, "DROP TABLE parts_1"),
    (LISTS, RENAME, "TRUNCATE parts"),
    (LISTS, RETAG, "ALTER TABLE tags RENAME tag TO label"),
    (LISTS, RETAG, "DROP INDEX tags_index"),
    ({"coalesce": True}, RENAME, "ALTER TABLE parts ALTER name SET DEFAULT ''"),
    (LISTS, RETAG, "CREATE TABLE tags_9 PARTITION OF tags FOR VALUES IN (9)"),
    (LISTS, RETAG, "DROP TRIGGER own ON tags"),
    (LISTS, RETAG, "ALTER TRIGGER own ON tags RENAME TO other"),
    (LISTS, RENAME, "BEGIN; ALTER TABLE parts ADD rank int; COMMIT"),
    (LISTS, RENAME, "TRUNCATE tags, parts"),
], ids=["add", "detach", "drop", "truncate", "rename", "drop_index", "coalesce", "create", "drop_trigger", "rename_trigger",
        "in_a_transaction", "two_tables"])
def test_a_reader_of_a_partition_can_write_while_a_migration_waits_for_it(
        pg: Postgres, rule: dict[str, Any], write: str, migration: str) -> None:
    track(pg, "parts", rule)
    with ThreadPoolExecutor() as pool, pg.connect() as migrating, pg.connect(autocommit=False) as application:
        application.execute(write)      # PostgreSQL itself locks the parent during a session's first write
        application.commit()
        application.execute("TABLE tags_1" if write == RETAG else "TABLE parts_1")
        pid, done = migrating.info.backend_pid, pool.submit(migrating.execute, migration)
        wait_blocked(pg, pid, timeout=10, interval=0.01)
        application.execute(write)
        application.commit()
        done.result()
    assert pg.value("SELECT count(*) FROM outbox.event WHERE event_type = 'parts.updated'") == 2


def test_a_migration_that_leaves_the_partitions_alone_does_not_lock_them(pg: Postgres) -> None:
    track(pg, "parts", {"coalesce": True})
    for migration in ("ALTER TABLE parts ENABLE ROW LEVEL SECURITY", "ALTER TABLE ONLY parts ALTER name SET DEFAULT ''"):
        assert not blocks_writers(pg, migration, "parts_1"), migration
