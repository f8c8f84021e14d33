"""A migration gives the name of a captured table to a copy, which has no triggers."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import roles
from harness.postgres import Postgres
from harness.waiting import wait_until

SCHEMA = """
    CREATE SCHEMA app; CREATE SCHEMA attic;
    CREATE TABLE app.orders (id int PRIMARY KEY, card text, pin text);
    SELECT outbox.track('app.orders', '{"entity": "order", "exclude": ["card", "pin"]}');
    ALTER TABLE app.orders DROP pin;
"""
COPY = "CREATE TABLE copy (LIKE orders INCLUDING ALL)"
CREATE = "CREATE TABLE orders (id int PRIMARY KEY, card text)"
SWAP = ("ALTER TABLE orders RENAME TO tmp", "ALTER TABLE copy RENAME TO orders", "ALTER TABLE tmp RENAME TO copy")
REBUILDS = ((COPY, "DROP TABLE orders", "ALTER TABLE copy RENAME TO orders"), (COPY, *SWAP, "DROP TABLE copy"),
            ("ALTER TABLE orders SET SCHEMA attic", CREATE, "DROP TABLE attic.orders"),
            ("ALTER SCHEMA app RENAME TO old", "CREATE SCHEMA app", CREATE, "DROP SCHEMA old CASCADE"),
            ("CREATE SCHEMA new CREATE TABLE orders (id int PRIMARY KEY, card text)", "DROP SCHEMA app CASCADE",
             "ALTER SCHEMA new RENAME TO app"))
WARNING = ['the new table "orders" is not tracked']
REPAIR = "SELECT outbox.alter_rule('orders', '{}')"


@pytest.fixture
def pg(start_installed: Callable[..., Postgres]) -> Postgres:
    server = start_installed(outbox_relay__databases="none")
    server.execute(SCHEMA)
    return server


def migrate(pg: Postgres, *transactions: str) -> list[str]:
    return [warning for sql in transactions for warning in roles.warnings(pg, "postgres", f"SET search_path = app; {sql}")]


def replaced(pg: Postgres, dbname: str = "postgres") -> list[str]:
    rows = pg.execute("SELECT detail FROM outbox.problems() WHERE (problem, severity) = ('capture disabled', 'failing')",
                      dbname=dbname)
    return [detail.split(":")[0].split()[-1] for detail, in rows]


def test_a_rebuilt_table_is_reported_until_its_rule_is_restored(pg: Postgres) -> None:
    for steps in REBUILDS:
        for transactions in (["; ".join(steps)], steps):
            assert (migrate(pg, *transactions), replaced(pg)) == (WARNING, ["app.orders"]), transactions
            assert (migrate(pg, REPAIR), replaced(pg)) == ([], [])
    migrate(pg, "ALTER TABLE orders ADD pin text; INSERT INTO orders VALUES (1, 'secret', 'secret')")
    assert pg.execute("SELECT event_type, payload -> 'data' FROM outbox.event") == [("order.created", {"id": 1})]


@pytest.mark.parametrize("last_step", ["SELECT", "DROP TABLE old"])
@pytest.mark.core("SELECT")
def test_the_repair_hides_all_that_the_old_table_hid_in_the_end(pg: Postgres, last_step: str) -> None:
    migrate(pg, "ALTER TABLE orders RENAME TO old; ALTER TABLE old ADD iban text, ADD phone text",
            """SELECT outbox.alter_rule('old', '{"exclude": ["card", "iban"], "mask": {"phone": "null"}}')""",
            "CREATE TABLE orders (LIKE old INCLUDING ALL, pin text); ALTER TABLE old DROP phone", last_step, REPAIR,
            "INSERT INTO orders VALUES (1, 'secret', 'secret', 'secret', 'secret')")
    assert pg.value("SELECT payload -> 'data' FROM outbox.event") == {"id": 1, "phone": None}


def test_swapping_back_track_and_untrack_end_the_problem(pg: Postgres) -> None:
    migrate(pg, COPY, *SWAP, *SWAP)
    assert replaced(pg) == []
    assert migrate(pg, f"DROP TABLE orders; {CREATE}; SELECT outbox.track('orders')") == [
        'new rule of table "orders" publishes previously hidden columns: ["card"]']
    assert migrate(pg, f"DROP TABLE orders; {CREATE}; SELECT outbox.untrack('orders')") == []
    assert replaced(pg) == [] and pg.execute("TABLE outbox.vacated_name") == []


def test_a_copy_with_a_rule_that_hides_less_gets_a_warning(pg: Postgres) -> None:
    exposed = 'new rule of table "orders" publishes previously hidden columns: ["card"]'
    assert migrate(pg, COPY, "SELECT outbox.track('copy')", "DROP TABLE orders; ALTER TABLE copy RENAME TO orders") == [exposed]
    pg.run_client("pg_dump", "--clean", "--table=app.orders", "--file", pg.directory / "dump")
    migrate(pg, """SELECT outbox.alter_rule('orders', '{"exclude": "card"}')""")
    pg.psql("-f", pg.directory / "dump")
    assert pg.log_text().count(exposed) == 2


def test_the_problem_survives_a_dump_and_the_rule_does_not_pass_to_another_owner(pg: Postgres) -> None:
    migrate(pg, "DROP TABLE orders", CREATE, "CREATE ROLE other; ALTER TABLE orders OWNER TO other")
    with pytest.raises(psycopg.errors.UndefinedObject):
        migrate(pg, REPAIR)
    pg.execute("CREATE DATABASE copy")
    pg.run_client("pg_dump", "--format=custom", "--file", pg.directory / "dump")
    pg.run_client("pg_restore", "--exit-on-error", "--dbname=copy", pg.directory / "dump")
    assert replaced(pg, "copy") == ["app.orders"]


def test_adopted_tables_lists_and_tables_that_lost_their_trigger_are_reported_too(pg: Postgres) -> None:
    add_list = """SELECT outbox.alter_rule('orders', '{"lists": {"skus": {"table": "lines", "key": "id", "value": "sku"}}}')"""
    for table, columns, capture in (("messages", "id uuid, type text, payload jsonb", "SELECT outbox.adopt('messages')"),
                                    ("lines", "id int PRIMARY KEY, sku text", add_list)):
        migrate(pg, f"CREATE TABLE {table} ({columns}); {capture}")
        assert len(migrate(pg, f"DROP TABLE {table}", f"CREATE TABLE {table} ({columns})")) == 1
        assert replaced(pg) == [f"app.{table}"]
        migrate(pg, capture)
        assert replaced(pg) == []
    migrate(pg, 'DROP TRIGGER "!outbox_capture" ON orders')
    assert (migrate(pg, "DROP TABLE orders", CREATE), replaced(pg)) == (WARNING, ["app.orders"])
    migrate(pg, "SELECT outbox.track('orders')", 'DROP TRIGGER "!outbox_capture" ON orders')
    assert (migrate(pg, "ALTER TABLE orders RENAME TO old", CREATE, "DROP TABLE old"), replaced(pg)) == (WARNING, ["app.orders"])


def test_only_a_name_that_no_table_has_expires(pg: Postgres) -> None:
    migrate(pg, "ALTER TABLE orders RENAME TO old", "DROP TABLE old", CREATE)
    assert len(pg.execute("UPDATE outbox.vacated_name SET vacated_at = now() - interval '31 days' RETURNING 1")) == 2
    pg.set(outbox_relay__databases="postgres", outbox_relay__retention="10s")
    wait_until(lambda: pg.execute("SELECT table_name FROM outbox.vacated_name") == [("orders",)])


def test_a_view_that_takes_the_name_is_reported_until_it_is_dismissed(pg: Postgres) -> None:
    migrate(pg, COPY, "DROP TABLE orders; CREATE TABLE users (id int PRIMARY KEY); SELECT outbox.track('users')")
    for view in ("CREATE MATERIALIZED VIEW orders AS TABLE copy",
                 "DROP MATERIALIZED VIEW orders; CREATE VIEW v AS TABLE copy; ALTER VIEW v RENAME TO orders",
                 "CREATE OR REPLACE VIEW orders AS SELECT * FROM copy JOIN users USING (id)"):
        assert (migrate(pg, view), replaced(pg)) == (['the new view "orders" shows rows that are not tracked'], ["app.orders"])
    assert (migrate(pg, "SELECT outbox.track('copy')"), replaced(pg)) == ([], [])
    assert (migrate(pg, "SELECT outbox.untrack('copy')"), replaced(pg)) == ([], ["app.orders"])
    pg.execute("CREATE ROLE other; GRANT USAGE ON SCHEMA app, outbox TO other; GRANT EXECUTE ON FUNCTION outbox.untrack TO other")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="owner of view"):
        migrate(pg, "SET ROLE other; SELECT outbox.untrack('orders')")
    assert (migrate(pg, "SELECT outbox.untrack('orders'), outbox.untrack('orders', if_exists => true)"), replaced(pg)) == ([], [])


def test_a_compatibility_view_is_not_reported(pg: Postgres) -> None:
    migrate(pg, """CREATE TABLE lines (id int PRIMARY KEY, sku text); CREATE TABLE notes (id int);
                   SELECT outbox.alter_rule('orders', '{"lists": {"skus": {"table": "lines", "key": "id", "value": "sku"}}}')""")
    assert migrate(pg, "ALTER TABLE lines RENAME TO items", "CREATE VIEW lines AS TABLE items",
                   "ALTER TABLE orders RENAME TO sales; CREATE VIEW shown AS TABLE sales",
                   "CREATE VIEW orders AS SELECT * FROM shown LEFT JOIN notes USING (id)") == []
    assert replaced(pg) == []


@pytest.mark.parametrize("locked, lost, command", [
    ("lost_trigger", ["!outbox_capture"], "DROP TABLE orders"),
    ("vacated_name", ["!outbox_capture", "!outbox_capture_truncate"], "DROP TABLE orders"),
    ("vacated_name", ["!outbox_capture"], "ALTER TABLE orders RENAME TO old")])
def test_a_name_is_recorded_during_maintenance(pg: Postgres, locked: str, lost: list[str], command: str) -> None:
    migrate(pg, *(f'DROP TRIGGER "{trigger}" ON orders' for trigger in lost))
    with ThreadPoolExecutor() as pool, pg.connect(autocommit=False) as maintenance:
        maintenance.execute(f"LOCK outbox.{locked}")
        done = pool.submit(migrate, pg, command)
        wait_until(lambda: done.done() or pg.execute("SELECT 1 FROM pg_locks WHERE NOT granted"))
    done.result()
    assert migrate(pg, CREATE) == WARNING


def test_the_drop_of_an_untracked_table_does_not_wait_and_its_oid_is_forgotten_later(pg: Postgres) -> None:
    migrate(pg, "ALTER TABLE orders RENAME TO old; SELECT outbox.untrack('old')")
    with pg.connect(autocommit=False) as maintenance:
        maintenance.execute("LOCK outbox.vacated_name, outbox.lost_trigger")
        migrate(pg, "SET lock_timeout = '1s'; DROP TABLE old")
    pg.set(outbox_relay__databases="postgres", outbox_relay__retention="10s")
    wait_until(lambda: pg.execute("SELECT source FROM outbox.vacated_name") == [(None,)], 20)
