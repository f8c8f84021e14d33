"""Migrations of several steps on the tables of a rule with lists, beside the application's writes."""

import json
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import seeds
from harness.waiting import wait_blocked

SCHEMA = """
    CREATE TABLE parent (id int PRIMARY KEY, name text, rank int);
    CREATE TABLE tags (parent_id int, tag text, gone bool);
    CREATE TABLE notes (parent_id int, note text) PARTITION BY HASH (parent_id);
    CREATE TABLE notes_0 PARTITION OF notes FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    CREATE TABLE kinds (id int, label text);
    CREATE INDEX tags_index ON tags (parent_id);
    CREATE INDEX ON notes (parent_id);
    INSERT INTO parent VALUES (1);
"""
LISTS = {"tags": {"table": "tags", "key": "parent_id", "value": "tag", "condition": "gone IS NULL"},
         "notes": {"table": "notes", "key": "parent_id", "value": "note"}}
RULE = {"lists": LISTS, "watch": ["name"], "enrich": {"kind": "(SELECT max(k.label) FROM kinds AS k)"}}
WRITES = {"parent": "UPDATE parent SET name = random()", "tags": "INSERT INTO tags (parent_id, tag) VALUES (1, 'a')",
          "notes": "INSERT INTO notes VALUES (1, 'a')", "notes_0": "INSERT INTO notes_0 VALUES (1, 'a')"}


@pytest.fixture
def pg(start_installed):
    server = start_installed(outbox_relay__databases="none")
    server.execute(SCHEMA)
    server.execute("SELECT outbox.track('parent', %s)", (json.dumps(RULE),))
    return server


def warnings_of(pg, *transactions):
    """Runs each in a session of its own."""
    found = []
    for sql in transactions:
        with pg.connect() as session:
            session.add_notice_handler(lambda notice: notice.severity == "WARNING" and found.append(notice.message_primary))
            session.execute(sql)
    return found


def swap(table, column, kind):
    return [f"ALTER TABLE {table} ADD fresh {kind}; CREATE INDEX ON {table} (fresh)", f"UPDATE {table} SET fresh = {column}",
            f"ALTER TABLE {table} RENAME {column} TO was_{len(column)}", f"ALTER TABLE {table} RENAME fresh TO {column}"]


LIST_COLUMNS = [("tags", "parent_id", "int"), ("tags", "tag", "text"), ("tags", "gone", "bool")]


def test_swapping_a_column_of_a_list_in_one_transaction_needs_the_list_again(pg):
    for column in LIST_COLUMNS:
        with pytest.raises(psycopg.errors.DependentObjectsStillExist, match=f"new column {column[1]} of list tags"):
            pg.execute("; ".join(swap(*column)))
        again = f"SELECT outbox.alter_rule('parent', '{json.dumps({'lists': LISTS})}')"
        assert warnings_of(pg, "; ".join([*swap(*column), again])) == []
    pg.execute(WRITES["tags"])
    assert pg.execute("SELECT payload -> 'data' -> 'tags' FROM outbox.event") == [(["a"],)]


def test_swapping_a_column_that_a_rule_uses_is_reported_across_sessions(pg):
    names = {column: f"{column[1]} of list tags" for column in LIST_COLUMNS}
    names |= {("parent", "id", "int"): "id, which will be published", ("kinds", "label", "text"): "label of table public.kinds"}
    for column, name in names.items():
        assert warnings_of(pg, *swap(*column)) == [f'the rule of table "parent" does not use the new column {name}']


def test_a_swap_is_noticed_despite_a_renamed_table_and_a_users_comment(pg):
    pg.execute("""COMMENT ON TRIGGER "!outbox_capture" ON parent IS 'mine'""")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist):
        pg.execute("ALTER TABLE tags RENAME tag TO was; ALTER TABLE tags RENAME TO labels; ALTER TABLE labels ADD tag text")
    pg.execute("ALTER TABLE tags RENAME tag TO word")
    assert pg.value("SELECT count(*) FROM pg_description WHERE description ~ '^mine.*tag of list tags'") == 1


def test_replacing_a_dropped_column_that_the_rule_named_is_reported(pg):
    pg.execute("""SELECT outbox.track('kinds', '{"entity_id": "id", "ignore": ["label"]}'), outbox.untrack('parent')""")
    replace = "ALTER TABLE kinds ADD fresh int; ALTER TABLE kinds DROP label; ALTER TABLE kinds RENAME fresh TO label"
    assert warnings_of(pg, replace) == ['the rule of table "kinds" does not use the new column label, which will be published']


def test_swapping_a_table_that_a_rule_reads_is_reported_across_sessions(pg):
    pg.execute("CREATE SCHEMA attic")
    for table, away in (("tags", "RENAME TO old_tags"), ("kinds", "RENAME TO old_kinds"), ("notes", "SET SCHEMA attic")):
        assert warnings_of(pg, f"ALTER TABLE {table} {away}", f"CREATE TABLE {table} ()") == [
            f'the rule of table "parent" does not use the new table public.{table}']


def test_renames_that_swap_nothing_are_not_reported(pg):
    assert warnings_of(pg, "ALTER TABLE tags RENAME tag TO label", "ALTER TABLE tags RENAME label TO tag",
                       "ALTER TABLE tags RENAME TO labels", "ALTER TABLE labels RENAME TO tags",
                       *swap("parent", "rank", "int"), "ALTER TABLE notes ADD tag text") == []


def test_a_migration_of_two_tables_does_not_deadlock_with_a_write_in_between(pg):
    pairs = [("parent", "tags"), ("tags", "parent"), ("tags", "notes"), ("notes_0", "tags"), ("parent", "notes_0"),
             ("kinds", "parent")]
    cases = [(f"ALTER TABLE {first} DISABLE ROW LEVEL SECURITY", second) for first, second in pairs]
    cases += [(first, "parent") for first in ("TRUNCATE tags", "ALTER TABLE tags RENAME gone TO left_at", "DROP INDEX tags_index")]
    for first, second in cases:
        with pg.connect(autocommit=False) as migration, pg.connect() as application, ThreadPoolExecutor() as pool:
            migration.execute(first)
            write = pool.submit(application.execute, WRITES[second])
            wait_blocked(pg, application.info.backend_pid, timeout=10, interval=0.01)
            migration.execute(f"ALTER TABLE {second} DISABLE ROW LEVEL SECURITY")
            migration.commit()
            assert write.result().rowcount == 1, first


def test_a_migration_of_one_table_lets_the_others_be_read(pg):
    with pg.connect(autocommit=False) as migration:
        migration.execute("ALTER TABLE tags ADD weight int")
        pg.execute("SET lock_timeout = '1s'; TABLE parent; TABLE notes")


def test_a_migration_does_not_wait_for_the_vacuum_of_another_table(pg):
    with pg.connect(autocommit=False) as vacuum, pg.connect(autocommit=False) as migration:
        notices = []
        migration.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        vacuum.execute("LOCK parent IN SHARE UPDATE EXCLUSIVE MODE")
        migration.execute("SET lock_timeout = '100ms'; ALTER TABLE tags ADD weight int; ALTER TABLE tags ADD color int")
        assert notices == ['the tables that share a rule with table "tags" are busy']


def test_migrations_do_not_deadlock_with_transactions_that_write_the_tables_in_any_order(pg):
    stop, seed = threading.Event(), seeds.chosen()
    pg.execute("INSERT INTO parent SELECT generate_series(2, 4)")

    def write(number):
        chance = random.Random(seed + number)
        statements = [f"UPDATE parent SET name = random() WHERE id = {number}", f"DELETE FROM tags WHERE parent_id = {number}",
                      f"INSERT INTO tags VALUES ({number}, 'a')", f"INSERT INTO notes VALUES ({number}, 'a')"]
        with pg.connect() as session:
            while not stop.is_set():
                with session.transaction():
                    for statement in chance.sample(statements, chance.randint(1, 3)):
                        session.execute(statement)
                time.sleep(0.02)

    chance = random.Random(seed)
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, number) for number in range(1, 5)]
        try:
            for _ in range(15):
                tables = chance.sample(["parent", "tags", "notes"], 3)
                assert warnings_of(pg, "; ".join(f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY" for table in tables)) == []
        finally:
            stop.set()
        for writer in writers:
            writer.result()


def test_the_checks_of_a_migration_wait_for_its_commit_despite_close_all(pg):
    again = f"SELECT outbox.alter_rule('parent', '{json.dumps({'lists': LISTS})}')"
    steps = ["BEGIN", *swap(*LIST_COLUMNS[0]), "SAVEPOINT s", "CLOSE ALL", "ROLLBACK TO s"]
    with pytest.raises(psycopg.errors.DependentObjectsStillExist):
        pg.execute("; ".join([*steps, "COMMIT"]))
    assert warnings_of(pg, "; ".join([*steps, again, "COMMIT"])) == []


def test_closing_the_hidden_portal_in_a_savepoint_loses_nothing(pg):
    pg.execute("""SELECT outbox.alter_rule('parent', '{"enrich": null}')""")     # compiling a query would open the first portal
    with pg.connect() as session:
        session.execute(f"""BEGIN; SELECT outbox.capture_off(); {WRITES["tags"]};
                            SAVEPOINT s; CLOSE "<unnamed portal 1>"; ROLLBACK TO s; COMMIT""")
    assert pg.execute("SELECT event_type FROM outbox.event") == [("outbox.uncaptured",)]
