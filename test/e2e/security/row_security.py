"""FORCE ROW LEVEL SECURITY: a rule sees all rows of its owner's tables, and gains nothing anywhere else."""

from contextlib import suppress

import psycopg
import pytest

from harness import roles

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
    assert reconciled == [("12", "secret.updated"), ("1", "secret.updated")]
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
