"""examples/managed/capture.sql produces the events of the native trigger, and works without the extension or a superuser."""

import json
import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import psycopg.sql
import pytest

from harness import seeds, session_settings, typed_table, values
from harness.trigger_cases import ISSUE_CHANGES, ISSUES, RULES, SOFT_DELETE_COLUMNS

pytestmark = pytest.mark.long   # the SQL edition has replaced the file, which no longer changes

CAPTURE = (Path(__file__).parents[3] / "examples/managed/capture.sql").read_text(encoding="utf-8")
FIELDS = "event_type, entity_type, entity_id, payload::text, workspace_id, project_id, initiator_id, initiator_type"


def add_triggers(session, table, rule=None):
    argument = "" if rule is None else psycopg.sql.quote(json.dumps(rule))
    session.execute(f"""
        CREATE TRIGGER "!outbox" AFTER INSERT OR UPDATE OR DELETE ON {table}
            FOR EACH ROW EXECUTE FUNCTION outbox_capture({argument});
        CREATE TRIGGER "!outbox_truncate" AFTER TRUNCATE ON {table} EXECUTE FUNCTION outbox_capture({argument})""")


def track_twice(session, table, rule=None):
    session.execute("SELECT outbox.track(%s, %s)", (table, json.dumps(rule or {})))
    add_triggers(session, table, rule)


def events(session, table):
    """Keeps the order of keys and the spelling of numbers, and ignores only whitespace."""
    rows = session.execute(f"SELECT {FIELDS} FROM {table} ORDER BY id").fetchall()
    number = {"parse_int": lambda text: (text,), "parse_float": lambda text: (text,)}
    return [(*row[:3], json.loads(row[3], object_pairs_hook=lambda pairs: {"pairs": pairs}, **number), *row[4:]) for row in rows]


def compare(session):
    native, managed = events(session, "outbox.event"), events(session, "public.outbox_events")
    for expected, found in zip(native, managed):
        assert found == expected
    assert len(managed) == len(native) > 0
    return f"{len(native)} events compared"


def error_of(session, sql):
    with pytest.raises(psycopg.Error) as raised:
        session.execute(sql)
    return raised.value.diag


@pytest.fixture
def both(brokerless):
    """A session in a database that has the extension and capture.sql."""
    with brokerless.connect() as session:
        session.execute(CAPTURE)
        yield session


@pytest.fixture
def managed(make_server):
    """A server without the extension. `ann` has installed capture.sql in her schema, and `bob` may write to her table."""
    server = make_server(shared_preload_libraries="").start()
    server.execute("""CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE SCHEMA "Ann's" AUTHORIZATION ann;
                      ALTER ROLE ann SET search_path = "Ann's"; CREATE SCHEMA bob AUTHORIZATION bob""")
    with server.connect(user="ann") as ann:
        ann.execute(CAPTURE)
        ann.execute("""CREATE TABLE issues (id int PRIMARY KEY, point int, secret text);
                       GRANT USAGE ON SCHEMA "Ann's" TO bob; GRANT ALL ON issues TO bob""")
        add_triggers(ann, "issues", {"exclude": ["secret"]})
    return server


def test_fixed_cases_match_the_native_trigger(both, note):
    for number, rule in enumerate(RULES):
        both.execute(f"CREATE TABLE issues_{number} {ISSUES}")
        track_twice(both, f"issues_{number}", rule)
        both.execute(ISSUE_CHANGES.format(f"issues_{number}"))

    both.execute("CREATE DOMAIN flag AS boolean; CREATE DOMAIN raised_flag AS flag DEFAULT true")
    for number, (definition, states) in enumerate(SOFT_DELETE_COLUMNS.items()):
        table = f"soft_{number}"
        both.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, deleted_at {definition})")
        track_twice(both, table)
        literals = [psycopg.sql.quote(state) for state in states]
        rows = ", ".join(f"({row}, {before})" for row, before in enumerate(literals))
        both.execute("".join(f"INSERT INTO {table} VALUES {rows}; UPDATE {table} SET deleted_at = {after}; DELETE FROM {table};"
                             for after in literals))

    both.execute('''
        CREATE TABLE "Odd ""Links""" ("To" text, "a\\ud" int, "Team" text, "Secret" text,
            PRIMARY KEY ("a\\ud", "To") INCLUDE ("Team")) PARTITION BY LIST ("a\\ud");
        CREATE TABLE links_1 PARTITION OF "Odd ""Links""" FOR VALUES IN (1) PARTITION BY HASH ("To");
        CREATE TABLE links_1_all PARTITION OF links_1 FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        CREATE TABLE links_2 ("Secret" text, "Team" text, "a\\ud" int NOT NULL, "To" text NOT NULL);
        ALTER TABLE "Odd ""Links""" ATTACH PARTITION links_2 FOR VALUES IN (2);
        CREATE TABLE logs (id int PRIMARY KEY) PARTITION BY HASH (id);
        CREATE TABLE one_log PARTITION OF logs FOR VALUES WITH (MODULUS 1, REMAINDER 0)''')
    track_twice(both, '"Odd ""Links"""', {"exclude": ["Secret"], "workspace_id": "Team"})
    track_twice(both, "one_log")
    both.execute('''
        INSERT INTO "Odd ""Links""" VALUES ('x"', 1, 'a', 's'), ('y', 2, 'b', 's'); UPDATE "Odd ""Links""" SET "Team" = 'c';
        UPDATE "Odd ""Links""" SET "a\\ud" = 2; ALTER TABLE "Odd ""Links""" ADD later int DEFAULT 5; DELETE FROM links_2;
        TRUNCATE "Odd ""Links"""; INSERT INTO logs VALUES (1)''')

    both.execute("""
        CREATE TABLE nodes (id int PRIMARY KEY, parent int REFERENCES nodes ON DELETE CASCADE, seen boolean);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN UPDATE nodes SET seen = true WHERE id = NEW.id; RETURN NULL; END';
        CREATE TRIGGER a_trigger AFTER INSERT ON nodes FOR EACH ROW EXECUTE FUNCTION see()""")
    track_twice(both, "nodes")
    both.execute("INSERT INTO nodes VALUES (1, NULL), (2, 1); DELETE FROM nodes WHERE id = 1")
    note(compare(both))


def test_random_workload_matches_the_native_trigger(brokerless, both, note):
    seed = seeds.chosen()
    rng = random.Random(seed)
    both.execute("CREATE SCHEMA fidelity;" + typed_table.OWN_TYPES)
    always = ("json", "jsonb", "timestamptz", "tstzrange", "interval", "float8", "bytea", "money", "text", "regclass")
    tables = [table for table in typed_table.built_in_types(both) + typed_table.own_types()
              if table.generate not in (None, values.nothing) and table.name != "t_aclitem"]
    others = [table for table in tables if table.name.removeprefix("t_") not in always]
    columns = ", ".join(map(typed_table.quote, typed_table.SHAPES))
    with brokerless.connect() as writer:
        for table in [table for table in tables if table not in others] + rng.sample(others, 6):
            name = f"fidelity.{table.name}"
            table.large = None
            table.create(both)
            table.fill(both, rng, 15)
            rule = {"exclude": rng.sample(list(typed_table.SHAPES), rng.randrange(4))}
            both.execute("SELECT outbox.alter_rule(%s, %s)", (name, json.dumps(rule)))
            add_triggers(both, name, rule)
            for statement in (f"INSERT INTO {name} SELECT * FROM {name}_before",
                              f"UPDATE {name} AS t SET ({columns}) = (SELECT {columns} FROM {name}_after WHERE id = t.id)",
                              f"DELETE FROM {name}"):
                session_settings.apply(writer, session_settings.random_settings(rng, "C.UTF-8"))
                writer.execute(statement)
    note(f"{compare(both)}, SEED={seed}")


def test_writers_need_no_privilege_and_gain_none(managed):
    with managed.connect(user="ann") as ann, managed.connect(user="bob") as bob:
        bob.execute("""
            CREATE TEMP TABLE outbox_events (id int);
            CREATE FUNCTION bob.to_json(anyelement) RETURNS json LANGUAGE sql AS 'SELECT ''{}''::json';
            SET search_path = bob, pg_catalog, "Ann's"; INSERT INTO issues VALUES (1, 3, 's')""")
        assert ann.execute(f"SELECT {FIELDS} FROM outbox_events").fetchall() == [
            ("issues.created", "issues", "1", '{"data":{"id":1,"point":3},"previous_attributes":{}}', None, None, None, "USER")]
        assert error_of(bob, """SELECT FROM "Ann's".outbox_events""").sqlstate == "42501"

        bob.execute("CREATE TABLE own (id int PRIMARY KEY)")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            add_triggers(bob, "own")


def test_mistakes_fail_the_write_with_a_hint(managed):
    row = "AFTER INSERT ON t FOR EACH ROW"
    mistakes = [
        (row, """'{"mask": {"secret": "null"}}'""", "22023", 'unknown key "mask"'),
        (row, "'{exclude'", "22023", "not a JSON object"),
        (row, "'[]'", "22023", "not a JSON object"),
        (row, "'{}', '{}'", "22023", "not a JSON object"),
        (row, """'{"entity": null}'""", "22023", 'key "entity"'),
        (row, """'{"entity_id": []}'""", "22023", 'key "entity_id"'),
        (row, """'{"exclude": {"secret": true}}'""", "22023", 'key "exclude"'),
        (row, """'{"soft_delete": ["secret"]}'""", "22023", 'key "soft_delete"'),
        (row, """'{"exclude": ["number", "Secret"]}'""", "42703", 'no column "Secret"'),
        (row, """'{"exclude": [["secret"]]}'""", "42703", 'no column ["secret"]'),
        *((row, f"""'{{"{key}": "gone"}}'""", "42703", 'no column "gone"')
          for key in ("entity_id", "ignore", "soft_delete", "workspace_id", "project_id", "initiator_id")),
        (row, "", "42P16", "no primary key"),
        (row, """'{"entity_id": "secret"}'""", "23502", "is null"),
        ("BEFORE INSERT ON t FOR EACH ROW", "", "39P01", "cannot call"),
        ("AFTER INSERT ON t FOR EACH STATEMENT", "", "39P01", "cannot call"),
    ]
    with managed.connect(user="ann") as ann:
        for timing, arguments, sqlstate, message in mistakes:
            error = error_of(ann, f"""CREATE TABLE t (number int, secret text);
                CREATE TRIGGER outbox {timing} EXECUTE FUNCTION outbox_capture({arguments}); INSERT INTO t VALUES (1)""")
            assert (error.sqlstate, message in error.message_primary, bool(error.message_hint)) == (sqlstate, True, True), arguments
        assert error_of(ann, "ALTER TABLE issues RENAME secret TO token; INSERT INTO issues VALUES (1)").sqlstate == "42703"


def test_concurrent_changes_of_a_row_have_ascending_ids(managed):
    def increment(_):
        with managed.connect(user="ann") as session:
            for _ in range(50):
                session.execute("UPDATE issues SET point = point + 1")

    with managed.connect(user="ann") as ann, ThreadPoolExecutor(4) as pool:
        ann.execute("INSERT INTO issues VALUES (1, 0)")
        list(pool.map(increment, range(4)))
        points = ann.execute("SELECT payload #> '{data,point}' FROM outbox_events ORDER BY id").fetchall()
    assert points == [(point,) for point in range(201)]


def test_an_old_snapshot_loses_no_column(managed):
    with managed.connect(user="ann") as ann, managed.connect(user="ann") as writer:
        writer.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        ann.execute("ALTER TABLE issues ADD later int DEFAULT 5; CREATE TABLE newer (id int PRIMARY KEY)")
        add_triggers(ann, "newer")
        writer.execute("INSERT INTO issues VALUES (1)")
        assert writer.execute("SELECT payload -> 'data' FROM outbox_events").fetchall() == [({"id": 1, "point": None, "later": 5},)]
        assert error_of(writer, "INSERT INTO newer VALUES (1)").sqlstate == "40001"
