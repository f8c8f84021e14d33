"""The ways to define or change a row that PostgreSQL 17 and 18 added. virtual_columns.py has one more."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import roles, sources
from harness.postgres import Postgres
from harness.waiting import wait_blocked

UNVALIDATED = """
    CREATE TABLE t (code int UNIQUE, type text DEFAULT 't', payload json DEFAULT '1', processed_at timestamptz);
    INSERT INTO t VALUES (NULL); ALTER TABLE t ADD CONSTRAINT has_code NOT NULL code NOT VALID;"""
# An id of another type would need btree_gist.
RATES = "CREATE TABLE rates (id int4range, valid int4range, price int, PRIMARY KEY (id, valid WITHOUT OVERLAPS));"

pytestmark = pytest.mark.since(18)


@pytest.fixture
def pg(brokerless: Postgres) -> Postgres:
    return brokerless


@pytest.fixture
def source(pg: Postgres, make_server: Callable[..., Postgres]) -> Postgres:
    return sources.open_source(make_server(shared_preload_libraries=""))


def changes(pg: Postgres) -> list[str]:
    return [change for change, in pg.execute("SELECT event_type || ' ' || entity_id FROM outbox.event ORDER BY id")]


def test_a_column_is_a_key_only_once_not_null_is_validated(pg: Postgres) -> None:
    pg.execute(UNVALIDATED)
    for rule in "{}", '{"entity_id": "code", "coalesce": true}':
        with pytest.raises(psycopg.errors.InvalidTableDefinition, match="VALIDATE CONSTRAINT"):
            pg.execute("SELECT outbox.track('t', %s)", (rule,))
    pg.execute("DELETE FROM t; ALTER TABLE t VALIDATE CONSTRAINT has_code; SELECT outbox.track('t'); INSERT INTO t VALUES (7)")
    assert changes(pg) == ["t.created 7"]


def test_a_manual_trigger_keeps_the_only_key_that_it_had_in_1_4(pg: Postgres) -> None:
    pg.execute(UNVALIDATED + """CREATE TRIGGER own AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}');
                                INSERT INTO t VALUES (7)""")
    assert changes(pg) == ["t.created 7"]


def test_a_rule_and_its_backfill_take_the_next_key(pg: Postgres) -> None:
    roles.install(pg).execute(UNVALIDATED + "ALTER TABLE t ADD id int NOT NULL UNIQUE DEFAULT 5")
    roles.track(pg, "postgres", "t", columns=["id", "code"])
    assert roles.backfill(pg, "postgres", "t") == [{"id": 5, "code": None}]
    pg.execute("DELETE FROM t")
    assert changes(pg)[-1] == "t.deleted 5"


def test_a_pull_takes_the_next_key(pg: Postgres, source: Postgres) -> None:
    sources.prepare(pg, source, UNVALIDATED + "ALTER TABLE t ADD id int NOT NULL UNIQUE DEFAULT 5")
    assert sources.adopt(pg, "remote.t")["key"] == ["id"]
    sources.wait_pull(pg, "pulled = 1")


def test_a_schema_allows_null_until_not_null_is_validated(pg: Postgres) -> None:
    pg.execute(UNVALIDATED + "ALTER TABLE t ADD id int PRIMARY KEY DEFAULT 5; CREATE TABLE parent (id int PRIMARY KEY)")
    roles.track(pg, "postgres", "t")
    roles.track(pg, "postgres", "parent", lists={"codes": {"table": "t", "key": "id", "value": "code"}})
    nullable = "SELECT nullable FROM unnest('{t, parent}'::regclass[]) AS t, outbox.payload_columns(t) WHERE name = 'code'"
    assert pg.execute(nullable) == [(True,)] * 3
    pg.execute("DELETE FROM t; ALTER TABLE t VALIDATE CONSTRAINT has_code")
    assert pg.execute(nullable) == [(False,)] * 3


def test_constraints_that_are_not_enforced_do_not_hinder_an_adoption(pg: Postgres) -> None:
    pg.execute("""CREATE TABLE flags (flag bool PRIMARY KEY);
                  CREATE TABLE t (id serial, type text, payload json,
                                  sent bool CHECK (NOT sent) NOT ENFORCED REFERENCES flags NOT ENFORCED)""")
    assert roles.warnings(pg, "postgres", "SELECT outbox.adopt('t'); INSERT INTO t VALUES (1, 't', '1')") == []
    assert sources.payloads(pg) == ["1"]


def test_an_item_may_precede_its_entity_if_the_foreign_key_is_not_enforced(pg: Postgres) -> None:
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE tags (id int REFERENCES t NOT ENFORCED, tag text)")
    roles.track(pg, "postgres", "t", lists={"tags": {"table": "tags", "key": "id", "value": "tag"}})
    pg.execute("INSERT INTO tags VALUES (1, 'early')")
    pg.execute("INSERT INTO t VALUES (1)")
    assert roles.data(pg) == [{"id": 1, "tags": ["early"]}]


@pytest.mark.parametrize("coalesce", [False, True])
def test_each_period_of_a_temporal_key_is_an_entity(pg: Postgres, coalesce: bool) -> None:
    roles.install(pg).execute(RATES)
    roles.track(pg, "postgres", "rates", coalesce=coalesce, on_failure="record", enrich={"share": "1 / $1.price"})
    pg.execute("INSERT INTO rates VALUES ('[1,2)', '[1,3)', 1), ('[1,2)', '[3,5)', 0)")
    pg.execute("""SELECT outbox.alter_rule('rates', '{"enrich": null}'); SELECT outbox.reconcile('rates')""")
    assert changes(pg) == ['rates.created ["[1,2)","[1,3)"]', 'rates.created ["[1,2)","[3,5)"]']
    pg.execute("INSERT INTO rates SELECT '[1,2)', int4range(n, n + 1), n FROM generate_series(1500, 5, -1) AS n")
    assert [row["price"] for row in roles.backfill(pg, "postgres", "rates")] == [1, 0, *range(5, 1501)]


def test_a_list_cannot_follow_a_period(pg: Postgres) -> None:
    pg.execute(RATES + "CREATE TABLE uses (id int4range, valid int4range, FOREIGN KEY (id, PERIOD valid) REFERENCES rates)")
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="lists cannot refer to .* int4range"):
        roles.track(pg, "postgres", "rates", lists={"uses": {"table": "uses", "key": ["id", "valid"], "value": "id"}})
    with pytest.raises(psycopg.errors.InvalidTableDefinition, match="unique key"):
        roles.track(pg, "postgres", "rates", entity_id="id", coalesce=True)


def test_a_pull_marks_rows_by_a_temporal_key(pg: Postgres, source: Postgres) -> None:
    sources.prepare(pg, source, """
        CREATE TABLE outbox (id int4range, valid int4range, type text, payload json, processed_at timestamptz,
                             PRIMARY KEY (id, valid WITHOUT OVERLAPS));
        INSERT INTO outbox VALUES ('[1,2)', '[1,3)', 't', '1'), ('[1,2)', '[3,5)', 't', '2')""")
    sources.adopt(pg, order_by="valid")
    sources.wait_drained(source)
    assert sources.payloads(pg) == ["1", "2"]


@pytest.mark.parametrize("coalesce", [False, True])
def test_new_forms_of_copy_merge_and_returning_make_one_event_per_row(pg: Postgres, coalesce: bool) -> None:
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE VIEW v AS TABLE t")
    roles.track(pg, "postgres", "t", coalesce=coalesce)
    with pg.connect() as session:
        load = "COPY t FROM STDIN (FORMAT csv, ON_ERROR ignore, REJECT_LIMIT 1, LOG_VERBOSITY silent)"
        with pytest.raises(psycopg.errors.InvalidTextRepresentation), session.cursor().copy(load) as copy:
            copy.write("8,1\n9,bad\n10,bad\n")
        with session.cursor().copy(load) as copy:
            copy.write("1,1\n9,bad\n2,2\n")
    assert pg.execute("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 5 RETURNING old.n, new.n") == [(1, 5)]
    assert pg.execute("""MERGE INTO v USING (SELECT 1) AS s (id) ON s.id = v.id WHEN NOT MATCHED BY SOURCE THEN DELETE
                         RETURNING merge_action(), old.n, new.n""") == [("DELETE", 2, None)]
    assert changes(pg) == ["t.created 1", "t.created 2", "t.updated 1", "t.deleted 2"]
    assert [row["n"] for row in roles.data(pg)] == [1, 2, 5, 2]


@pytest.mark.parametrize("coalesce", [False, True])
def test_a_rule_runs_as_its_owner_under_the_role_that_queued_a_trigger(pg: Postgres, coalesce: bool) -> None:
    roles.run(roles.install(pg), "ann", """
        CREATE TABLE t (id serial PRIMARY KEY, writer text DEFAULT current_user); CREATE TABLE cause ();
        GRANT INSERT ON t, cause TO bob;
        CREATE FUNCTION write() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO ann.t VALUES (1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER late AFTER INSERT ON cause INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION write()""")
    roles.track(pg, "ann", "t", coalesce=coalesce, enrich={"reader": "current_user"})
    roles.run(pg, "postgres", "BEGIN; SET ROLE bob; INSERT INTO ann.cause DEFAULT VALUES; RESET ROLE; COMMIT")
    assert roles.data(pg) == [{"id": 1, "writer": "bob", "reader": "ann"}]


@pytest.mark.parametrize("kind", ["STORED", "VIRTUAL"])
def test_set_expression_makes_an_event_if_a_rule_uses_the_column(pg: Postgres, kind: str) -> None:
    pg.execute(f"CREATE TABLE t (id int PRIMARY KEY, pin int, n int GENERATED ALWAYS AS (id) {kind}); INSERT INTO t VALUES (1, 2)")
    for count, (columns, expression) in enumerate((("id", "pin"), ("id, n", "-id"), ("id, n", "pin"))):
        roles.track(pg, "postgres", "t", columns=columns)
        assert roles.warnings(pg, "postgres", f"ALTER TABLE t ALTER n SET EXPRESSION AS ({expression})") == []
        assert pg.execute("SELECT event_type FROM outbox.event") == count * [("outbox.uncaptured",)]


@pytest.mark.parametrize("change", ["ALTER twice SET EXPRESSION AS (n + n)", "ADD CONSTRAINT has_n NOT NULL n NOT VALID"])
def test_a_reader_of_a_partition_can_write_while_a_new_command_waits_for_it(pg: Postgres, change: str) -> None:
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (n * 2)) PARTITION BY LIST (id);
                  CREATE TABLE part PARTITION OF t DEFAULT; SELECT outbox.track('t', '{"coalesce": true}')""")
    with ThreadPoolExecutor() as pool, pg.connect() as migrating, pg.connect(autocommit=False) as application:
        application.execute("INSERT INTO part VALUES (1, 1)")   # PostgreSQL itself locks the parent during the first write
        application.commit()
        application.execute("TABLE part")
        pid, done = migrating.info.backend_pid, pool.submit(migrating.execute, f"ALTER TABLE t {change}")
        wait_blocked(pg, pid, timeout=10, interval=0.01)
        application.execute("UPDATE part SET n = 2")
        application.commit()
        done.result()
    assert changes(pg) == ["t.created 1", "t.updated 1"]
