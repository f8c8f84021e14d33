"""A compatible contract judges the net change of a transaction, and no event violates the schema of its version."""

import psycopg
import pytest

from harness import roles, schemas

REFUSED = psycopg.errors.DependentObjectsStillExist
TABLES = """
    CREATE TYPE mood AS ENUM ('good');
    CREATE TYPE pair AS (a int, moods mood[]);
    CREATE TYPE weather AS ENUM ('rain');
    CREATE TABLE t (id int PRIMARY KEY, name varchar(9) NOT NULL, pair pair);
    CREATE TABLE other AS SELECT 1 AS n, 'rain'::weather AS w;
    CREATE VIEW shown AS SELECT w FROM other;
    CREATE FUNCTION score() RETURNS int STABLE RETURN 1;
    CREATE FUNCTION grade() RETURNS text STABLE RETURN 'A';
    CREATE FUNCTION as_json(mood) RETURNS json IMMUTABLE RETURN '1'::json;
    CREATE TABLE replaced AS SELECT 1 AS n;
"""
ENRICH = {"n": "SELECT n FROM replaced", "w": "SELECT w FROM shown", "score": "score()"}
LOOSEN = "ALTER TABLE t ALTER name DROP NOT NULL"
TIGHTEN = "ALTER TABLE t ALTER name SET NOT NULL"


@pytest.fixture
def pg(brokerless):
    brokerless.execute(TABLES)
    roles.track(brokerless, "postgres", "t", contract="compatible", enrich=ENRICH, serialize=False)
    return brokerless


def valid_versions(pg):
    events = pg.execute("SELECT event_type, schema_version, payload FROM outbox.event ORDER BY id")
    for event_type, version, payload in events:
        schemas.validator(pg, event_type, version).validate(payload)
    return [int(version) for _, version, _ in events]


def test_a_harmless_net_change_passes(pg):
    # What Knex runs for table.string('name', 50).notNullable().alter(), with a write in between.
    pg.execute(f"""ALTER TABLE t ALTER name DROP DEFAULT; {LOOSEN}; ALTER TABLE t ALTER name TYPE varchar(50)
                      USING (name::varchar(50));
                   INSERT INTO t VALUES (1, 'during'); {TIGHTEN}""")
    pg.execute("""ALTER TABLE t RENAME name TO title; ALTER TABLE t RENAME title TO name; INSERT INTO t VALUES (2, 'after');
                  SET TRANSACTION READ ONLY""")
    pg.execute(f"BEGIN; SAVEPOINT s; {LOOSEN}; ROLLBACK TO s; INSERT INTO t VALUES (3, 'undone'); COMMIT")
    pg.execute(f"""SELECT outbox.alter_rule('t', '{{"contract": "versioned"}}'); {LOOSEN}; INSERT INTO t VALUES (4, NULL);
                   SELECT outbox.alter_rule('t', '{{"contract": "compatible"}}')""")
    assert valid_versions(pg) == [1, 1, 1, 2]


def test_a_column_can_be_hidden_or_dropped_in_the_transaction_that_adds_it(pg):
    pg.execute("""ALTER TABLE t ADD secret text; SELECT outbox.alter_rule('t', '{"exclude": "secret"}');
                  ALTER TABLE t ADD passing int; ALTER TABLE t DROP passing; ALTER TABLE t ADD kept int""")
    with pytest.raises(REFUSED, match="data.kept is removed"):
        pg.execute("ALTER TABLE t DROP kept")


@pytest.mark.core
def test_a_breaking_change_and_the_events_that_show_it_are_refused(pg):
    for migration in [
        LOOSEN,
        f"{LOOSEN}; INSERT INTO t VALUES (1, NULL); UPDATE t SET name = ''; {TIGHTEN}",
        f"BEGIN; {LOOSEN}; SAVEPOINT s; {TIGHTEN}; ROLLBACK TO s; COMMIT",
        f"BEGIN; {LOOSEN}; SAVEPOINT s; {TIGHTEN}; INSERT INTO t VALUES (1, ''); ROLLBACK TO s; INSERT INTO t VALUES (1, NULL)",
        f"BEGIN; {LOOSEN}; PREPARE TRANSACTION 'p'",
        "ALTER TABLE t RENAME name TO title; INSERT INTO t VALUES (1, ''); ALTER TABLE t RENAME title TO name",
        "DROP TABLE replaced; CREATE TABLE replaced (n text)",
        "DROP TABLE replaced; SELECT 'one'::text AS n INTO replaced",
        "ALTER TABLE replaced RENAME TO old; CREATE VIEW replaced AS SELECT true AS n",
        "DROP FUNCTION score; ALTER FUNCTION grade RENAME TO score",
        "CREATE CAST (mood AS json) WITH FUNCTION as_json",
        "ALTER TYPE mood RENAME VALUE 'good' TO 'fine'",
        "ALTER TYPE weather RENAME VALUE 'rain' TO 'wet'",
        "ALTER TYPE pair DROP ATTRIBUTE a",
    ]:
        with pytest.raises(REFUSED, match="would break consumers"):
            pg.execute(migration)
            pytest.fail(migration)
    pg.execute("INSERT INTO t VALUES (1, 'a', '(1,{good})'); ALTER TYPE weather ADD VALUE 'sun'; INSERT INTO t VALUES (2, 'b')")
    assert valid_versions(pg) == [1, 2]


def test_unrelated_ddl_compiles_no_rule(pg):
    with pg.connect(autocommit=False) as holder, pg.connect(options="-c lock_timeout=1s") as session:
        holder.execute("LOCK t, replaced")
        session.execute("""CREATE TYPE color AS ENUM ('red'); CREATE TABLE paint (color color); CREATE TEMP TABLE replaced ();
                           ALTER TYPE color ADD VALUE 'blue'; ALTER TYPE color RENAME VALUE 'red' TO 'pink'""")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            session.execute("ALTER TYPE mood ADD VALUE 'bad'")


def test_two_contracts_cannot_share_a_prefix(pg):
    with pytest.raises(psycopg.errors.DuplicateObject, match="already has a contract"):
        roles.track(pg, "postgres", "other", entity_id="n", prefix="t", contract="versioned")
    pg.execute("SELECT outbox.untrack('t')")
    roles.track(pg, "postgres", "other", entity_id="n", prefix="t", contract="versioned")
    assert pg.execute("SELECT name, version FROM outbox.schema_history ORDER BY version") == [("t", 1), ("t", 2)]
