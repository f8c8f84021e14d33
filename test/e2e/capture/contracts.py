"""A compatible contract judges the net change of a transaction, and no event violates the schema of its version."""

import json
import random

import psycopg
import pytest

from harness import node, roles, schemas, seeds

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


def test_a_rebuilt_table_takes_over_the_contract(pg):
    pg.execute("""CREATE TABLE copy (LIKE t INCLUDING ALL); ALTER TABLE t RENAME TO t_old; ALTER TABLE copy RENAME TO t;
                  SELECT outbox.alter_rule('t', '{}'); INSERT INTO t VALUES (1, 'a')""")
    pg.execute("DROP TABLE t_old; INSERT INTO t VALUES (2, 'b')")
    assert valid_versions(pg) == [1, 1]
    with pytest.raises(REFUSED):
        pg.execute(LOOSEN)


def test_a_history_of_migrations_replays_after_a_reset(brokerless):
    for _ in range(2):
        for sql in ("DROP SCHEMA public CASCADE", "CREATE SCHEMA public", "CREATE TABLE p (id int PRIMARY KEY)",
                    """SELECT outbox.track('p', '{"contract": "compatible"}')""", "ALTER TABLE p ADD n int",
                    """SELECT outbox.alter_rule('p', '{"condition": "id > 0"}')""", "INSERT INTO p VALUES (1)"):
            brokerless.execute(sql)
    assert valid_versions(brokerless) == [2, 4]
    with pytest.raises(REFUSED, match="data.n is removed"):     # a copy with rows is no reset
        brokerless.execute("""CREATE TABLE copy AS SELECT id FROM p; DROP TABLE p; ALTER TABLE copy RENAME TO p;
                              ALTER TABLE p ADD PRIMARY KEY (id); SELECT outbox.alter_rule('p', '{}')""")


# Each type with a value, and what a column of it can become.
TYPES = {"int": ("7", ("bigint", "text")), "timestamptz": ("now()", ("date",)), "date": ("'infinity'", ("timestamptz",)),
         "varchar(9)": ("'a'", ("text",)), "numeric": ("'NaN'", ("float8",)), "jsonb": ("'[1]'", ("text",)),
         "mood": ("enum_last(NULL::mood)", ("text",)), "mood[]": ("enum_range(NULL::mood)", ("text",)),
         "pair": ("ROW(1, enum_range(NULL::mood))", ("text",)), "text": ("repeat('x', 3000)", ("text",))}
COMPILE = """async ([schemas, source]) => {
    const { compile } = require("json-schema-to-typescript"), ts = require("typescript")
    const types = await Promise.all(Object.entries(schemas).map(([name, schema]) => compile(schema, name, { format: false })))
    const options = { strict: true, noEmit: true, types: [], lib: ["lib.es5.d.ts"] }, host = ts.createCompilerHost(options)
    const read = host.readFile
    host.readFile = name => name === "events.ts" ? types.join("") + source : read(name)
    return ts.getPreEmitDiagnostics(ts.createProgram(["events.ts"], options, host))
             .map(each => ts.flattenDiagnosticMessageText(each.messageText, " ")) }"""


def test_what_passes_as_compatible_is_valid_for_each_earlier_version_and_compiles(brokerless, note):
    pg, seed, refused = brokerless, seeds.chosen(), 0
    rng, values = random.Random(seed), {f"c{i}": value for i, (value, _) in enumerate(TYPES.values())}
    pg.execute(TABLES + f"CREATE TABLE p (id int PRIMARY KEY, {', '.join(f'c{i} {name}' for i, name in enumerate(TYPES))})")
    roles.track(pg, "postgres", "p", contract="compatible", max_event_size=2500)
    for number in range(60):
        place = rng.randrange(len(TYPES))
        name, (value, successors) = list(TYPES.items())[place]
        try:
            pg.execute(rng.choice((
                f"ALTER TYPE mood ADD VALUE 'm{number}'", f"ALTER TABLE p ADD n{number} {name} DEFAULT {value}",
                f"ALTER TABLE p DROP c{place}", f"ALTER TABLE p RENAME c{place} TO r{number}",
                f"ALTER TABLE p ALTER c{place} TYPE {(successor := rng.choice(successors))} USING c{place}::{successor}",
                "ALTER TABLE p ADD api_token text; ALTER TABLE p DROP api_token",
                f"""SELECT outbox.alter_rule('p', '{{"entity": "e{number}"}}')""",
                f"""SELECT outbox.alter_rule('p', '{{"exclude": ["c{place}"]}}')""")))
        except REFUSED:
            refused += 1
        given = {"id": str(number)} | {column: value for column, value in values.items() if rng.random() < 0.5}
        pg.execute(f"INSERT INTO p ({', '.join(given)}) VALUES ({', '.join(given.values())})")

    events = pg.execute("SELECT schema_version::int, entity_type, payload FROM outbox.event"
                        " WHERE event_type = 'p.created' ORDER BY id")
    newest = events[-1][0]
    for version in range(1, newest + 1):
        checker = schemas.validator(pg, "p.created", version)
        for _, entity, payload in (event for event in events if event[0] >= version):
            checker.validate(payload)
            assert entity == "p"
    source = "".join(f"const e{i}: First = {json.dumps(payload)}, f{i}: {'Last' if version == newest else 'First'} = "
                     f"{json.dumps(payload)};\n" for i, (version, _, payload) in enumerate(events))
    source += """function read(event: Last): [number, number | null] { return [event.data.id, event.truncated ? 0 : event.data.c0] }
                 // @ts-expect-error
                 const incomplete: First = { data: { id: 1 }, previous_attributes: {} };"""
    versions = {name: pg.value("SELECT outbox.event_schema('p.created', %s::int)", (version,))
                for name, version in (("First", 1), ("Last", newest))}
    assert node.call(COMPILE, [versions, source]) == []
    note(f"seed {seed}: {len(events)} events are valid for up to {newest} versions, and compile; {refused} migrations were refused")
    assert newest > 3 and refused > 3 and any("omitted" in payload for _, _, payload in events)
