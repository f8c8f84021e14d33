"""Coalescing rules with lists: the events of an entity form a chain of states that really existed."""

import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from psycopg import IsolationLevel

from harness import processes, seeds
from harness.memory import PeakMemory
from harness.waiting import wait_blocked

ORDERS = 6
SCHEMA = """
    CREATE TABLE orders (id int PRIMARY KEY, status int NOT NULL DEFAULT 0);
    CREATE TABLE tags (id serial PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE, tag int, hidden bool);
    CREATE INDEX ON tags (order_id);
    CREATE TABLE lines (id serial PRIMARY KEY, order_id bigint, sku text COLLATE "C", qty int);    -- without a foreign key
    CREATE INDEX ON lines (order_id);
    SELECT outbox.track('orders', '{"lists": {
        "tags": {"table": "tags", "key": "order_id", "value": "tag", "condition": "hidden IS NOT TRUE"},
        "lines": {"table": "lines", "key": "order_id", "value": ["sku", "qty"]}}}')"""
STATES = """
    SELECT id::text, json_build_object(
               'id', id, 'status', status,
               'tags', ARRAY(SELECT tag FROM tags WHERE order_id = o.id AND hidden IS NOT TRUE ORDER BY 1),
               'lines', ARRAY(SELECT json_build_object('sku', sku, 'qty', qty) FROM lines WHERE order_id = o.id ORDER BY sku, qty))
      FROM orders AS o"""
EVENTS = "SELECT entity_id, xid::text, event_type, payload FROM outbox.event ORDER BY id"

# {a} and {b} are orders, and {n} is a small number. Each has its weight.
CHANGES = {
    "INSERT INTO orders VALUES ({a}, {n}) ON CONFLICT DO NOTHING": 4,
    "UPDATE orders SET status = {n} WHERE id = {a}": 4,
    "DELETE FROM orders WHERE id = {a}": 1,
    "INSERT INTO tags (order_id, tag) VALUES ({a}, {n}), ({a}, {b})": 4,
    "UPDATE tags SET hidden = hidden IS NOT TRUE WHERE order_id = {a} AND tag = {n}": 3,
    "UPDATE tags SET order_id = {b} WHERE order_id = {a} AND tag = {n}": 2,
    "DELETE FROM tags WHERE order_id = {a} AND tag <> {n}": 2,
    "INSERT INTO lines (order_id, sku, qty) VALUES ({a}, 'sku {n}', nullif({n}, 0)), ({b}, 'sku', {n})": 4,
    "UPDATE lines SET qty = {n} WHERE order_id = {a}": 2,
    "UPDATE lines SET order_id = {b} WHERE order_id = {a} AND qty = {n}": 2,
    "DELETE FROM lines WHERE order_id = {a}": 2,
}


@pytest.fixture
def pg(start_installed):
    server = start_installed(outbox_relay__databases="none", deadlock_timeout="10ms")
    server.execute(SCHEMA)
    return server


def change_at_random(session, chance, depth=0):
    for _ in range(chance.randint(1, 4)):
        if depth < 2 and chance.random() < 0.2:
            with session.transaction(force_rollback=chance.random() < 0.5):
                change_at_random(session, chance, depth + 1)
        else:
            (statement,) = chance.choices(list(CHANGES), list(CHANGES.values()))
            session.execute(statement.format(a=chance.randrange(ORDERS), b=chance.randrange(ORDERS), n=chance.randrange(3)))


def write_at_random(pg, isolation, seed, transactions):
    chance, outcomes = random.Random(seed), Counter()
    with pg.connect() as session:
        session.isolation_level = isolation
        for _ in range(transactions):
            try:
                with session.transaction(force_rollback=chance.random() < 0.1):
                    change_at_random(session, chance)
                outcomes["ended"] += 1
            except psycopg.errors.DeadlockDetected as error:     # the statements lock rows in any order
                assert "advisory" not in error.diag.message_detail
                outcomes["failed"] += 1
            except (psycopg.errors.SerializationFailure, psycopg.errors.ForeignKeyViolation):
                outcomes["failed"] += 1
    return outcomes


def replay(events):
    """Returns the last state of each entity, and checks that each event continues the one before."""
    states = {}
    for entity, _, event_type, payload in events:
        data, previous = payload["data"], payload["previous_attributes"]
        assert states.pop(entity, None) == (None if event_type == "orders.created" else data | previous), (entity, payload)
        assert bool(previous) == (event_type == "orders.updated") and all(data[name] != previous[name] for name in previous)
        if event_type != "orders.deleted":
            states[entity] = data
    return states


@pytest.mark.parametrize("transactions", [100, pytest.param(3000, marks=pytest.mark.long)])
@pytest.mark.parametrize("isolation", [IsolationLevel.READ_COMMITTED, IsolationLevel.REPEATABLE_READ,
                                       IsolationLevel.SERIALIZABLE], ids=lambda level: level.name)
def test_concurrent_random_transactions_make_a_chain_of_true_states(pg, note, isolation, transactions):
    seed = seeds.chosen()
    with ThreadPoolExecutor(6) as pool:
        outcomes = sum(pool.map(lambda number: write_at_random(pg, isolation, seed + number, transactions), range(6)), Counter())
    events = pg.execute(EVENTS)
    note(f"{outcomes['ended']} transactions ended and {outcomes['failed']} failed: {dict(Counter(row[2] for row in events))}")
    assert len(events) > transactions
    assert max(Counter((entity, xid) for entity, xid, _, _ in events).values()) == 1
    assert replay(events) == dict(pg.execute(STATES))


def test_serializable_writers_of_one_list_do_not_fail_each_other(pg):
    pg.execute("INSERT INTO orders VALUES (1)")
    with pg.connect(autocommit=False) as first, pg.connect(autocommit=False) as second:
        for qty, session in enumerate((first, second)):
            session.isolation_level = IsolationLevel.SERIALIZABLE
            session.execute("INSERT INTO lines (order_id, sku, qty) VALUES (1, 'a', %s)", (qty,))
        first.commit()
        second.commit()
    assert len(replay(pg.execute(EVENTS))["1"]["lines"]) == 2


def test_a_migration_that_holds_one_list_can_commit_while_a_writer_of_the_other_waits(pg):
    pg.execute("INSERT INTO orders VALUES (1)")
    with pg.connect(autocommit=False) as migration, pg.connect() as writer, ThreadPoolExecutor() as pool:
        migration.execute("ALTER TABLE lines RENAME qty TO quantity")
        writing = pool.submit(writer.execute, "INSERT INTO tags (order_id, tag) VALUES (1, 1)")
        wait_blocked(pg, writer.info.backend_pid)
        migration.execute("INSERT INTO lines (order_id, sku, quantity) VALUES (1, 'a', 2)")
        migration.commit()
        writing.result()
    assert replay(pg.execute(EVENTS))["1"] == {"id": 1, "status": 0, "tags": [1], "lines": [{"sku": "a", "quantity": 2}]}


def test_ddl_waits_for_a_writer_of_the_parent_instead_of_deadlocking_with_its_commit(pg):
    with pg.connect(autocommit=False) as writer, pg.connect() as migration, ThreadPoolExecutor() as pool:
        for order in range(3):      # the plan is cached
            writer.commit()
            writer.execute("INSERT INTO orders VALUES (%s)", (order,))
        truncating = pool.submit(migration.execute, "TRUNCATE lines, tags, orders")
        wait_blocked(pg, migration.info.backend_pid)
        writer.commit()
        truncating.result()
    assert [row[2] for row in pg.execute(EVENTS)] == ["orders.created"] * 3 + ["orders.truncated"]


@pytest.mark.core
def test_a_writer_of_a_list_outlasts_a_change_of_the_rule_but_not_the_loss_of_the_list(pg):
    with pg.connect(autocommit=False) as writer:
        writer.execute("INSERT INTO orders VALUES (1)")
        writer.commit()
        writer.execute("INSERT INTO lines (order_id, sku) VALUES (1, 'a')")
        pg.execute("""SET lock_timeout = '5s'; SELECT outbox.alter_rule('orders', '{"ignore": ["status"]}')""")
        writer.commit()
        assert pg.execute(EVENTS)[-1][3]["previous_attributes"] == {"lines": []}
        writer.execute("INSERT INTO lines (order_id, sku) VALUES (1, 'b')")
        pg.execute("""CREATE OR REPLACE TRIGGER "!outbox_capture" AFTER INSERT OR UPDATE OR DELETE ON orders
                      FOR EACH ROW EXECUTE FUNCTION outbox.capture('{"coalesce": true}')""")
        with pytest.raises(psycopg.errors.SerializationFailure, match="was replaced during this transaction"):
            writer.commit()


def test_a_commit_reads_a_partition_that_was_attached_meanwhile(pg):
    pg.execute("""
        CREATE TABLE notes (order_id int, year int) PARTITION BY LIST (year); CREATE INDEX ON notes (order_id);
        CREATE TABLE new_notes (LIKE notes);
        SELECT outbox.alter_rule('orders', '{"lists": {"years": {"table": "notes", "key": "order_id", "value": "year"}}}')""")
    with pg.connect(autocommit=False) as writer:
        for statement in ("INSERT INTO orders VALUES (1)", "UPDATE orders SET status = 1", "UPDATE orders SET status = 2"):
            writer.commit()
            writer.execute(statement)
        pg.execute("SET lock_timeout = '5s'; ALTER TABLE notes ATTACH PARTITION new_notes DEFAULT")
        pg.execute("INSERT INTO notes VALUES (1, 2025)")
    assert replay(pg.execute(EVENTS))["1"]["years"] == [2025]


@pytest.mark.parametrize("jobs", ["1", "4"])
def test_lists_survive_a_dump_and_restore(pg, jobs):
    pg.execute("INSERT INTO orders VALUES (1); INSERT INTO tags (order_id, tag) VALUES (1, 1)")
    pg.execute("CREATE DATABASE copy")
    dump = pg.directory / "dump"
    pg.run_client("pg_dump", "-Fc", "-f", dump)
    pg.run_client("pg_restore", "--exit-on-error", "-j", jobs, "-d", "copy", dump)
    pg.execute("INSERT INTO tags (order_id, tag) VALUES (1, 2); TRUNCATE lines", dbname="copy")
    assert pg.execute(EVENTS, dbname="copy")[-1][3] == {
        "data": {"id": 1, "status": 0, "tags": [1, 2], "lines": []}, "previous_attributes": {"tags": [1]}}
    pg.execute("SELECT outbox.untrack('orders')", dbname="copy")
    assert pg.execute("SELECT tgname FROM pg_trigger WHERE tgname LIKE '!outbox%'", dbname="copy") == []


@pytest.mark.parametrize("rows, orders", [
    (100_000, 10_000), *(pytest.param(1_000_000, orders, marks=pytest.mark.long) for orders in (1, 10_000, 1_000_000))])
def test_many_link_rows_in_one_transaction_need_little_memory(pg, note, rows, orders):
    pg.execute(f"SELECT outbox.capture_off(); INSERT INTO orders SELECT generate_series(0, {orders})")
    with pg.connect() as session:
        session.execute("INSERT INTO lines (order_id) VALUES (%s)", (orders,))
        before = processes.anonymous_memory(session.info.backend_pid)
        memory = PeakMemory(session.info.backend_pid)
        with session.transaction():
            for first in range(0, rows, 10_000):        # PostgreSQL's own trigger queue grows with the statement
                session.execute("INSERT INTO lines (order_id, sku, qty) SELECT i %% %s, 'sku', i"
                                " FROM generate_series(%s::int, %s + 9999) AS i", (orders, first, first))
        growth = memory.finish() - before
    note(f"{rows} link rows of {orders} entities: the backend grew by {growth / 1e6:.1f} MB")
    assert growth < 28e6
    ((events, items),) = pg.execute("SELECT count(*), sum(json_array_length(payload #> '{data, lines}')) FROM outbox.event"
                                    " WHERE event_type = 'orders.updated' AND entity_id <> %s", (str(orders),))
    assert (events, items) == (orders, rows if orders > 1 else None)    # one entity's list is too long
