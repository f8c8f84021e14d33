"""FORCE ROW LEVEL SECURITY: a rule sees all rows of its owner's tables, and gains nothing anywhere else."""

from contextlib import suppress

import psycopg
import pytest

from harness import processes, roles
from harness.waiting import wait_until

# The policy shows row 1 only. Bob's also fails without a setting, which a worker never has.
SECRETS = """
    CREATE TABLE secret (id int PRIMARY KEY, updated_at timestamptz DEFAULT now());
    INSERT INTO secret VALUES (1), (2);
    CREATE TABLE member AS SELECT 1 AS id, 'me' AS name;
    ALTER TABLE secret ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY everybody ON secret USING (true);
    CREATE POLICY members ON secret AS RESTRICTIVE USING (id IN (SELECT id FROM member WHERE name = {name}));
    CREATE VIEW shown AS SELECT * FROM secret;
    CREATE FUNCTION inlined() RETURNS SETOF secret STABLE LANGUAGE sql AS 'SELECT * FROM {role}.shown';
    CREATE FUNCTION invoker() RETURNS bigint STABLE LANGUAGE plpgsql AS 'BEGIN RETURN count(*) FROM {role}.secret; END';
    CREATE FUNCTION definer() RETURNS bigint STABLE SECURITY DEFINER SET search_path = {role} LANGUAGE plpgsql
        AS 'BEGIN RETURN count(*) FROM secret; END';
    GRANT SELECT ON secret, shown, member TO users;
"""
WAYS = {"table": "(SELECT count(*) FROM {}.secret)", "view": "(SELECT count(*) FROM {}.shown)",
        "inlined": "(SELECT count(*) FROM {}.inlined())", "invoker": "{}.invoker()", "definer": "{}.definer()"}
COUNTS = {f"{role} {way}": sql.format(role) for role in ("ann", "bob") for way, sql in WAYS.items()}
EXPECTED = {name: 2 if name.startswith("bob") else 1 for name in COUNTS}


@pytest.fixture
def pg(with_roles):
    roles.run(with_roles, "ann", SECRETS.format(role="ann", name="'me'"))
    roles.run(with_roles, "bob", SECRETS.format(role="bob", name="current_setting('app.name')"))
    roles.run(with_roles, "bob", "CREATE TABLE item (id int PRIMARY KEY)")
    return with_roles


@pytest.mark.parametrize("serialize", [True, "commit"])
@pytest.mark.core("True")
def test_a_rule_sees_the_hidden_rows_of_its_owner_only(pg, serialize):
    roles.track(pg, "bob", "item", enrich=COUNTS, serialize=serialize)
    pg.execute("INSERT INTO bob.item SELECT generate_series(1, 5)")
    expected = [{"id": number} | EXPECTED for number in range(1, 6)]
    assert roles.data(pg) == expected
    assert roles.run(pg, "bob", """SELECT payload -> 'data' FROM outbox.preview('item', 'insert', NULL, '{"id": 1}')""") == [
        (expected[0],)]
    assert roles.backfill(pg, "bob", "item") == expected


def test_a_backfill_filter_sees_the_hidden_rows_of_its_owner_only(pg):
    roles.run(pg, "bob", "INSERT INTO item VALUES (1), (2); SELECT outbox.track('item')")
    assert roles.backfill(pg, "bob", "item", where="id IN (SELECT id FROM ann.shown)") == [{"id": 1}]
    assert roles.backfill(pg, "bob", "item", where="id IN (SELECT id FROM shown)") == [{"id": 1}, {"id": 2}]


def test_backfill_and_reconcile_see_every_row_of_their_table(pg):
    roles.track(pg, "bob", "secret", columns="id", enrich={"x": "1 / (3 - $1.id) + 1 / (SELECT count(*) FROM item)"},
                on_failure="record")
    pg.execute("UPDATE bob.secret SET id = id + 10 WHERE id = 2; INSERT INTO bob.item VALUES (1)")
    reconciled = roles.run(pg, "bob", "SELECT entity_id, event_type FROM outbox.reconcile('secret', '2000-01-01')")
    assert reconciled == [("2", "secret.deleted"), ("12", "secret.created"), ("1", "secret.updated")]
    assert [row["id"] for row in roles.backfill(pg, "bob", "secret")] == [1, 12]


def test_cached_plans_do_not_cross_between_the_application_and_the_rule(pg):
    roles.track(pg, "bob", "item", enrich={"n": "definer() / $1.id"})
    with pg.connect(user="bob", options="-c app.name=me") as session:
        for statement in ("SELECT", "INSERT INTO item VALUES (1)", "INSERT INTO item VALUES (-1)",
                          "DO 'BEGIN INSERT INTO item VALUES (0); EXCEPTION WHEN division_by_zero THEN END'"):
            with session.transaction():
                session.execute(statement)
                assert session.execute("SELECT definer()").fetchone() == (1,), statement
    assert roles.data(pg) == [{"id": 1, "n": 2}, {"id": -1, "n": -2}]


@pytest.mark.parametrize("definition", ["AS 'BEGIN RETURN count(*) FROM bob.inlined(); END'",
                                        "SET row_security = off AS 'BEGIN RETURN count(*) FROM bob.secret; END'"])
def test_the_owners_function_sees_all_rows_however_it_reads_them(pg, definition):
    roles.run(pg, "bob", f"CREATE FUNCTION total() RETURNS bigint STABLE SET search_path = bob LANGUAGE plpgsql {definition}")
    roles.track(pg, "bob", "item", enrich={"n": "total()"})
    with pg.connect(user="bob", options="-c app.name=me") as session:
        for number in (1, 2):
            with suppress(psycopg.errors.InsufficientPrivilege):
                assert session.execute("SELECT total()").fetchone() == (1,)
            session.execute("INSERT INTO item VALUES (%s)", (number,))
    assert [row["n"] for row in roles.data(pg)] == [2, 2]


# PL/pgSQL keeps the call site of `inner` for the transaction, and with it the plan that the first caller got.
WRAPPER = """
    CREATE OR REPLACE FUNCTION bob.inner() RETURNS bigint STABLE LANGUAGE sql {body};
    CREATE OR REPLACE FUNCTION wrapper() RETURNS bigint STABLE SET search_path = bob LANGUAGE plpgsql
        AS 'BEGIN RETURN bob.inner(); END';
"""
BODIES = {"table": "AS 'SELECT count(*) FROM secret'",
          "view": "RETURN (SELECT count(*) FROM shown)",
          "inlined": "AS 'SELECT count(*) FROM inlined()'",
          "cycle": "AS 'WITH RECURSIVE r AS (SELECT id FROM secret UNION ALL SELECT id FROM r) CYCLE id SET seen USING path"
                   " SELECT count(*) FROM r WHERE NOT seen'"}
CALL = "SELECT bob.wrapper()"


def test_a_sql_function_shows_each_caller_of_one_transaction_its_own_rows(pg):
    roles.run(pg, "bob", "GRANT INSERT ON item TO ann")
    for body in BODIES.values():
        roles.run(pg, "bob", WRAPPER.format(body=body))
        roles.track(pg, "bob", "item", enrich={"n": "wrapper()"})
        for role in ("ann", "bob"):
            with pg.connect(user=role, options="-c app.name=me") as session:
                for application_first in (True, False):
                    with session.transaction():
                        assert not application_first or session.execute(CALL).fetchone() == (1,)
                        for _ in range(2):
                            session.execute("INSERT INTO bob.item VALUES (random() * 2e9)")
                            assert session.execute(CALL).fetchone() == (1,), (body, role, application_first)
    assert [row["n"] for row in roles.data(pg)] == [2] * 8 * len(BODIES)


def test_a_preview_and_another_owners_rule_do_not_share_a_sql_functions_rows(pg):
    roles.run(pg, "bob", WRAPPER.format(body=BODIES["table"]))
    roles.track(pg, "bob", "item", enrich={"n": "wrapper()"}, on_failure="record")
    roles.run(pg, "ann", "CREATE TABLE item (id int PRIMARY KEY); GRANT INSERT ON item TO bob")
    roles.track(pg, "ann", "item", enrich={"n": "bob.wrapper()"})
    with pg.connect(user="bob", options="-c app.name=me") as session, session.transaction():
        preview = """SELECT payload -> 'data' -> 'n' FROM outbox.preview('item', 'insert', NULL, '{"id": 1}')"""
        assert [session.execute(sql).fetchone() for sql in (preview, CALL)] == [(2,), (1,)]
        for number in (1, 2):
            session.execute(f"INSERT INTO ann.item VALUES ({number}); INSERT INTO bob.item VALUES ({number})")
    assert [row["n"] for row in roles.data(pg)] == [1, 2, 1, 2]


def test_a_handler_does_not_see_the_rows_of_a_rule_that_it_fires(pg):
    roles.run(pg, "bob", WRAPPER.format(body=BODIES["table"]) + """
        CREATE TABLE seen (n bigint);
        CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql
            AS 'INSERT INTO item VALUES (1); INSERT INTO seen SELECT wrapper()'""")
    roles.track(pg, "bob", "item", enrich={"n": "wrapper()"})
    pg.execute("""ALTER ROLE bob SET app.name = me;
                  SELECT outbox.create_relay('h', '{"handler": "bob.handle", "role": "bob", "event_types": ["go.now"]}')""")
    pg.execute("SELECT outbox.emit('go.now', '{}')")
    assert wait_until(lambda: pg.execute("TABLE bob.seen")) == [(1,)]
    assert roles.data(pg, "entity_type = 'item'") == [{"id": 1, "n": 2}]


def test_a_bulk_write_needs_no_memory_per_row_to_keep_the_callers_apart(pg):
    roles.run(pg, "bob", WRAPPER.format(body=BODIES["table"]))
    roles.track(pg, "bob", "item", enrich={"n": "wrapper()"}, serialize=False)
    with pg.connect(user="bob", options="-c app.name=me") as session, session.transaction():
        load = "DO 'BEGIN FOR i IN {} LOOP ASSERT wrapper() = 1; INSERT INTO item VALUES (i); END LOOP; END'"
        session.execute(load.format("1..100"))
        before = processes.anonymous_memory(session.info.backend_pid)
        session.execute(load.format("101..2100"))
        assert processes.anonymous_memory(session.info.backend_pid) - before < 2 << 20
    assert {row["n"] for row in roles.data(pg)} == {2}


def test_a_sql_function_whose_table_was_altered_in_between_raises_an_error(pg):
    roles.run(pg, "bob", """CREATE TABLE coded AS SELECT (1000 + i % 3)::text AS code FROM generate_series(1, 30) AS i;
                            ALTER TABLE coded ENABLE ROW LEVEL SECURITY""")
    roles.run(pg, "bob", WRAPPER.format(body="AS $$SELECT count(*) FROM coded WHERE code <> 'x'$$"))
    roles.track(pg, "bob", "item", enrich={"n": "wrapper()"})
    if pg.version_number() < 180000:
        error = pytest.raises(psycopg.errors.DatatypeMismatch, match="a table has changed")
    else:       # the server itself parses the function again
        error = pytest.raises(psycopg.errors.InvalidTextRepresentation, match='type integer: "x"')
    with error:
        roles.run(pg, "bob", f"INSERT INTO item VALUES (1); ALTER TABLE coded ALTER code TYPE int USING 1; ANALYZE coded; {CALL}")
