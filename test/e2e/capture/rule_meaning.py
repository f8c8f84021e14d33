"""After DDL, the SQL of a rule may still compile but mean something else. It keeps its meaning, or the DDL is refused."""

import psycopg
import pytest

from harness import roles

TABLES = """
    CREATE SCHEMA later;
    CREATE TABLE t (id int PRIMARY KEY, name text DEFAULT 'own');
    CREATE TABLE email AS SELECT 1 AS id, 'a@example.com' AS email, 7 AS count, 'hunter2' AS password;
    CREATE TABLE label AS SELECT * FROM (VALUES (1, 'red', 0), (2, 'blue', 0)) AS v (id, name, rank);
    CREATE TABLE later.label AS SELECT 1 AS id, 'namesake' AS name;
"""
NATURAL = "SELECT string_agg(name, ',') FROM email NATURAL JOIN label"
LABEL = "SELECT name FROM label WHERE id = $1.id"
SWAP = "ALTER TABLE label RENAME TO old; CREATE TABLE label AS SELECT name, id FROM old"

# The SQL of the rule, a migration, and whether that is accepted.
CASES = [
    ("SELECT email FROM email WHERE id = $1.id", "ALTER TABLE email RENAME email TO address", True),
    ("SELECT email.email FROM email", "ALTER TABLE email RENAME email TO address", True),
    ("SELECT s.count FROM email AS s", "ALTER TABLE email RENAME count TO total", True),
    ("$1.name", "CREATE FUNCTION name(t) RETURNS text STABLE RETURN 'other'; ALTER TABLE t RENAME name TO title", True),
    ("SELECT (SELECT max(id) FROM label) FROM email", "ALTER TABLE label RENAME id TO key", True),
    ("SELECT email FROM (SELECT * FROM email) AS email", "ALTER TABLE email RENAME email TO address", False),
    ("SELECT email FROM email", "ALTER TABLE email DROP email", False),
    ("SELECT (SELECT count FROM label LIMIT 1) FROM email", "ALTER TABLE label ADD count int", False),
    ("SELECT (SELECT count FROM label LIMIT 1) FROM email", "ALTER TABLE label RENAME rank TO count", False),
    (NATURAL, "ALTER TABLE label RENAME id TO key", False),
    (NATURAL, "ALTER TABLE label ADD password text", False),
    (NATURAL, "ALTER TABLE label ADD color text", True),
    ("SELECT count(*) FROM (SELECT label.*, rank AS r FROM label) AS s", "ALTER TABLE label ADD r2 int, DROP name", True),
    (LABEL, "ALTER TABLE label RENAME TO mark", False),
    ("SELECT count(*) FROM label", "ALTER TABLE label RENAME TO mark", False),
    (LABEL, SWAP, True),
    ("SELECT email FROM email", "ALTER TABLE email RENAME TO mail; ALTER TABLE mail RENAME email TO address", True),
    ("WITH mail AS (SELECT 0 AS count) SELECT count FROM email", "ALTER TABLE email RENAME TO mail", False),
]


def value(session):
    return session.execute("""SELECT payload #> '{data, x}' FROM outbox.preview('t', 'insert', NULL, '{"id": 1}')""").fetchone()


@pytest.fixture
def pg(brokerless):
    brokerless.execute(TABLES)
    return brokerless


def test_the_meaning_is_kept_or_the_change_is_refused(pg):
    wrong = []
    for number, (sql, migration, accepted) in enumerate(CASES):
        with pg.connect() as session:
            session.execute(f"DROP SCHEMA public, later CASCADE; CREATE SCHEMA public; {TABLES}")
            roles.track(pg, "postgres", "t", enrich={"x": sql}, search_path="public, later")
            before = value(session)
            try:
                session.execute(migration)
                outcome = True
            except psycopg.errors.DependentObjectsStillExist:
                outcome = False
            if (outcome, value(session)) != (accepted, before):
                wrong.append((number, outcome, value(session)))
    assert wrong == []


def test_dropping_a_table_that_has_a_namesake_warns(pg):
    roles.track(pg, "postgres", "t", enrich={"x": LABEL}, search_path="public, later")
    assert roles.warnings(pg, "postgres", "DROP TABLE label") == ['this change alters the meaning of the rule of table "t"']


def test_a_condition_follows_a_column_that_is_named_like_its_table(pg):
    roles.track(pg, "postgres", "email", entity_id="id", condition="email IS NOT NULL")
    pg.execute("ALTER TABLE email RENAME email TO address")
    assert pg.value("SELECT rule ->> 'condition' FROM outbox.rules") == "address IS NOT NULL"


def test_sql_that_shows_a_whole_row_keeps_hiding_its_secrets(pg):
    pg.execute("""CREATE TABLE payment (id int PRIMARY KEY, card text, payer int); CREATE TABLE payer (id int, pin text);
                  SELECT outbox.track('payment', $${"exclude": ["card"], "serialize": false, "enrich": {
                      "row": "to_jsonb($1) - 'card'", "who": "SELECT to_jsonb(p) - ARRAY['a', 'pin'] FROM payer p"}}$$)""")
    for rename in "payment RENAME card TO pan", "payer RENAME pin TO code":
        with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="could make the rule"):
            pg.execute(f"ALTER TABLE {rename}")
    pg.execute("""SELECT outbox.alter_rule('payment', $${"enrich": {"row": "to_jsonb($1) - 'card' - 'pan'"}}$$);
                  ALTER TABLE payment RENAME card TO pan; ALTER TABLE payment ADD api_token text;
                  INSERT INTO payment VALUES (1, 'secret', 2, 'secret')""")
    assert pg.value("SELECT payload -> 'data' -> 'row' FROM outbox.event WHERE entity_type = 'payment'") == {
        "id": 1, "payer": 2, "api_token": None}
