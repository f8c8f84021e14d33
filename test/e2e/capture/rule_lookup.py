"""DDL finds the rules that depend on its objects, wherever they came from, and touches no others."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg
import pytest

from harness import releases, roles
from harness.postgres import Postgres
from harness.waiting import wait_blocked

TENANT = """
    CREATE SCHEMA s{0};
    CREATE TYPE s{0}.state AS ENUM ('new', 'paid');
    CREATE TABLE s{0}.orders (id int PRIMARY KEY, state s{0}.state);
    CREATE TABLE s{0}.lines (order_id int, sku text, PRIMARY KEY (order_id, sku));
    CREATE TABLE s{0}.plans (name text);
    SELECT outbox.track('s{0}.orders', $${{"entity": "s{0}", "contract": "compatible",
        "enrich": {{"plan": "SELECT name FROM plans WHERE name <> 'spare'", "rate": "SELECT rate FROM public.rates"}},
        "lists": {{"skus": {{"table": "lines", "key": "order_id", "value": "sku"}}}}}}$$);
    ALTER TYPE s{0}.state ADD VALUE 'spare';
"""
SCHEMA = "CREATE TABLE rates (rate int);" + TENANT.format(0)
MANUAL = """
    CREATE SCHEMA manual; CREATE TABLE manual.t (id int PRIMARY KEY); CREATE TABLE manual.u (n int);
    ALTER EVENT TRIGGER outbox_guard_rules DISABLE;
    CREATE TRIGGER mine AFTER INSERT ON manual.t
        FOR EACH ROW EXECUTE FUNCTION outbox.capture('{"enrich": {"n": "SELECT n FROM u"}}');
    ALTER EVENT TRIGGER outbox_guard_rules ENABLE ALWAYS;
    CREATE SCHEMA other; CREATE TABLE manual.v (id int PRIMARY KEY);
    SELECT outbox.track('manual.v', '{"condition": "id > 0", "search_path": "other"}');
    ALTER SCHEMA manual RENAME TO moved;
"""
MIGRATION = ("ALTER TABLE orders ADD note text", "ALTER TABLE lines ADD note text", "ALTER TABLE lines RENAME sku TO code",
             "ALTER TABLE lines RENAME TO items", "TRUNCATE plans", "ALTER TABLE plans RENAME TO tariffs",
             "CREATE TYPE other AS ENUM ('spare'); ALTER TYPE other RENAME VALUE 'spare' TO 'used'")


@pytest.fixture
def pg(start_installed: Callable[..., Postgres]) -> Postgres:
    server = start_installed(outbox_relay__databases="none")
    server.execute(SCHEMA)
    return server


def test_eight_tenants_migrate_without_waiting_for_each_other(pg: Postgres) -> None:
    pg.execute("".join(map(TENANT.format, range(1, 8))))
    with ExitStack() as stack:
        sessions = [stack.enter_context(pg.connect()) for _ in range(8)]
        for tenant, session in enumerate(sessions):
            session.execute(f"SET search_path = s{tenant}; SET lock_timeout = '3s'; BEGIN")
        for step in (*MIGRATION, "COMMIT"):
            for session in sessions:
                session.execute(step)
    assert pg.value("SELECT count(*) FROM outbox.rules WHERE rule::text ~ 'tariffs' AND rule::text ~ 'items'") == 8


def test_a_migration_does_not_read_all_triggers(pg: Postgres) -> None:
    scans = "SELECT pg_stat_get_xact_numscans('pg_trigger'::regclass)"
    with pg.connect() as session:
        session.execute("SET search_path = s0; SET enable_seqscan = off; BEGIN")
        before = session.execute(scans).fetchall()
        for step in (*MIGRATION, "CREATE TABLE t (id int PRIMARY KEY)", "SELECT outbox.track('t')", "DROP TABLE t"):
            session.execute(step)
            assert session.execute(scans).fetchall() == before, step


def assert_guarded(pg: Postgres, dbname: str = "postgres", or_refused_with: tuple[type[Exception], ...] = ()) -> None:
    for change in ("TABLE rates DROP rate", "TABLE s0.lines DROP sku", "TABLE moved.u DROP n", "SCHEMA other RENAME TO s",
                   "TABLE s0.orders DROP state", "TYPE s0.state RENAME VALUE 'paid' TO 'done'", "TABLE rates ALTER rate TYPE text"):
        with pytest.raises((psycopg.errors.DependentObjectsStillExist, *or_refused_with)):
            pg.execute(f"SET lock_timeout = '3s'; ALTER {change}", dbname=dbname)


def test_rules_are_guarded_while_their_index_is_busy_or_empty(pg: Postgres) -> None:
    pg.execute(MANUAL)
    with pg.connect() as maintenance:
        maintenance.execute("BEGIN; REINDEX TABLE outbox.rule_index")
        with pytest.raises(psycopg.errors.DependentObjectsStillExist):
            pg.execute("SET lock_timeout = '3s'; ALTER TABLE rates ALTER rate TYPE text")
    assert_guarded(pg)
    pg.execute("DELETE FROM outbox.rule_index")
    assert_guarded(pg)
    pg.execute("SELECT outbox.index_rules(); SELECT outbox.untrack('s0.orders'); DROP SCHEMA moved CASCADE")
    assert pg.execute("SELECT target FROM outbox.rule_index") == [(0,)]


def test_a_rule_that_is_newer_than_the_snapshot_is_guarded(pg: Postgres) -> None:
    with pg.connect() as session:
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
        pg.execute(MANUAL)
        with pytest.raises(psycopg.errors.DependentObjectsStillExist):
            session.execute("ALTER TABLE moved.u DROP n")


@pytest.mark.long
def test_the_rules_of_1_4_are_guarded_before_and_after_the_update(make_server: Callable[..., Postgres]) -> None:
    pg = make_server(outbox_relay__databases="none")
    current, pg.bin = pg.bin, releases.programs("1.4")
    pg.start().install().execute(SCHEMA + MANUAL)
    pg.bin = current
    assert_guarded(pg.restart(), or_refused_with=(psycopg.errors.ObjectNotInPrerequisiteState,))
    releases.update(pg)
    assert_guarded(pg)


def test_rules_contracts_and_former_names_hold_after_a_schema_only_restore(pg: Postgres) -> None:
    pg.execute(MANUAL + "ALTER TABLE s0.plans RENAME TO tariffs")
    pg.execute("CREATE DATABASE copy")
    pg.run_client("pg_dump", "--schema-only", "--format=custom", "--file", pg.directory / "dump")
    pg.run_client("pg_restore", "--exit-on-error", "--dbname=copy", pg.directory / "dump")
    assert_guarded(pg, "copy")
    for change in ("""SELECT outbox.alter_rule('s0.orders', '{"lists": null}')""", "DROP TYPE s0.state CASCADE"):
        with pytest.raises(psycopg.errors.DependentObjectsStillExist):
            pg.execute(change, dbname="copy")
    pg.execute("ALTER TABLE s0.orders ADD note text; ALTER TABLE s0.orders DROP note; CREATE TABLE s0.plans ()", dbname="copy")
    assert "does not use the new table s0.plans" in pg.log_text()


def test_two_migrations_of_a_contract_without_history_do_not_deadlock(pg: Postgres) -> None:
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t', '{"contract": "compatible"}')""")
    for n, first_step in enumerate(("LOCK t", "INSERT INTO t VALUES (1)")):
        pg.execute("DELETE FROM outbox.schema_history")
        with ThreadPoolExecutor(1) as pool, pg.connect() as session:
            session.execute(f"BEGIN; {first_step}")
            other = pool.submit(pg.psql, "-c", f"ALTER TABLE t ADD b{n} int")
            wait_blocked(pg)
            session.execute(f"ALTER TABLE t ADD c{n} int; COMMIT")
            other.result(30)


def test_rules_are_found_through_an_operator_and_a_function_that_is_named_like_a_table(pg: Postgres) -> None:
    pg.execute("""CREATE EXTENSION citext; CREATE TYPE e AS ENUM ('x'); CREATE FUNCTION plans() RETURNS int STABLE RETURN 1;
                  CREATE FUNCTION f(int, e) RETURNS bool IMMUTABLE RETURN true;
                  CREATE OPERATOR s0.@@@ (leftarg = int, rightarg = e, function = f);
                  CREATE TABLE s0.t (id int PRIMARY KEY, c citext);
                  SELECT outbox.track('s0.t', $${"condition": "id @@@ 'x'", "enrich": {"n": "plans()"}, "search_path": "s0",
                                                 "contract": "compatible"}$$)""")
    for change in ("ALTER TYPE e RENAME VALUE 'x' TO 'z'",
                   "DROP FUNCTION plans; CREATE FUNCTION plans() RETURNS text STABLE RETURN 'a'"):
        with pytest.raises(psycopg.errors.DependentObjectsStillExist):
            pg.execute(change)


def test_ddl_needs_no_privilege_on_the_system_catalogs(pg: Postgres) -> None:
    pg.execute("""CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app;
                  GRANT USAGE ON SCHEMA outbox TO app; GRANT EXECUTE ON FUNCTION outbox.track TO app;
                  REVOKE SELECT ON ALL TABLES IN SCHEMA pg_catalog FROM PUBLIC""")
    assert roles.warnings(pg, "app", """CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t', '{"contract": "versioned"}');
                                        ALTER TABLE t ADD n int; ALTER TABLE t RENAME TO u; DROP TABLE u""") == []
