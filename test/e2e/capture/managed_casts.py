"""examples/managed/capture.sql runs as the role that installed it, `ann`, and so must never run a cast of another role, `bob`."""

import psycopg
import pytest

from harness import build, roles
from harness.postgres import Postgres

pytestmark = pytest.mark.long   # the SQL edition has replaced the file, which no longer changes

CAPTURE = (build.SOURCE / "examples/managed/capture.sql").read_text(encoding="utf-8")
TRIGGER = "CREATE TRIGGER outbox AFTER INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION outbox_capture()"


def cast(of_type: str) -> str:
    """A cast to json, whose result names the role that ran it."""
    return f"""CREATE FUNCTION shown({of_type}) RETURNS json LANGUAGE sql AS $$ SELECT to_json('cast by ' || current_user) $$;
               CREATE CAST ({of_type} AS json) WITH FUNCTION shown({of_type})"""


@pytest.fixture
def pg(make_server):
    server = make_server(shared_preload_libraries="").start()
    server.execute("CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; GRANT CREATE ON SCHEMA public TO ann, bob")
    roles.run(server, "bob", "CREATE TYPE level AS ENUM ('low', 'a \"b\"')")
    roles.run(server, "ann", CAPTURE + "CREATE TYPE mood AS ENUM ('low')")
    return server


def data(pg: Postgres) -> list[dict[str, object]]:
    return [row for row, in pg.execute("SELECT payload -> 'data' FROM outbox_events ORDER BY id")]


def test_the_types_of_another_role_on_the_installer_s_table_use_no_cast(pg):
    pg.execute("CREATE EXTENSION hstore")
    roles.run(pg, "bob", f"{cast('level')}; CREATE DOMAIN amount AS int; CREATE TYPE theirs AS (n int)")
    roles.run(pg, "ann", f"""{cast('mood')}; CREATE DOMAIN rank AS level; CREATE DOMAIN ranks AS rank[];
        CREATE TYPE mixed AS (levels level[], n int); CREATE TYPE own AS (mood mood, n amount);
        CREATE TABLE t (id int PRIMARY KEY, level level, levels level[], rank rank, ranks ranks, mixed mixed, theirs theirs,
                        amounts amount[], own own, mood mood, pairs hstore); {TRIGGER};
        INSERT INTO t VALUES (1, 'low', ARRAY[['a "b"', NULL]]::level[], 'low', '{{low}}', '({{low}},1)', '(1)', '{{5}}', '(low,2)',
                              'low', 'a=>1');
        INSERT INTO t VALUES (2); UPDATE t SET level = NULL WHERE id = 1; DELETE FROM t WHERE id = 1""")
    row = {"id": 1, "level": "low", "levels": [['a "b"', None]], "rank": "low", "ranks": ["low"], "mixed": "({low},1)",
           "theirs": "(1)", "amounts": [5], "own": {"mood": "cast by ann", "n": 2}, "mood": "cast by ann", "pairs": {"a": "1"}}
    assert data(pg) == [row, dict.fromkeys(row) | {"id": 2}, row | {"level": None}, row | {"level": None}]
    assert pg.value("SELECT payload -> 'previous_attributes' FROM outbox_events WHERE event_type = 't.updated'") == {"level": "low"}


def test_a_cast_stays_unsafe_when_the_installer_takes_over_its_type(pg):
    roles.run(pg, "bob", cast("level"))
    pg.execute("ALTER TYPE level OWNER TO ann")
    roles.run(pg, "ann", f"CREATE TABLE t (id int PRIMARY KEY, level level); {TRIGGER}; INSERT INTO t VALUES (1, 'low')")
    assert data(pg) == [{"id": 1, "level": "low"}]


# The type of the column `value`, what a superuser does after the writer's snapshot, what bob does then, and the new row.
LATE_CHANGES = {
    "table given away": ("text", "ALTER TABLE t OWNER TO bob",
                         f"{cast('level')}; ALTER TABLE t ALTER value TYPE level USING NULL", "'low'"),
    "column added": ("text", "ALTER TABLE t ADD gone int; ALTER TABLE t DROP gone, ADD later level", cast("level"), "'', 'low'"),
    "column retyped": ("text", "ALTER TABLE t ALTER value TYPE level USING NULL", cast("level"), "'low'"),
    "type given away": ("mood", "ALTER TYPE mood OWNER TO bob", cast("mood"), "'low'"),
    "field added": ("pair", "ALTER TYPE pair ADD ATTRIBUTE level level", cast("level"), "'(1,low)'"),
}


def test_an_old_snapshot_hides_no_cast(pg):
    roles.run(pg, "ann", "CREATE TYPE pair AS (n int)")
    for number, (name, (of_type, handover, change, values)) in enumerate(LATE_CHANGES.items()):
        roles.run(pg, "ann", f"CREATE TABLE t (id int PRIMARY KEY, value {of_type}); {TRIGGER}; GRANT INSERT ON t TO bob")
        insert = f"INSERT INTO t VALUES ({number}, {values})"
        with pg.connect(user="bob") as writer:
            writer.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            pg.execute(handover)
            roles.run(pg, "bob", change)
            with pytest.raises(psycopg.errors.SerializationFailure):
                writer.execute(insert)
                pytest.fail(f"{name}: the write passed")
            writer.execute(f"ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; {insert}; COMMIT")
        assert "low" in str(data(pg)[number]) and "cast by" not in str(data(pg)), name
        pg.execute("DROP TABLE t; DROP FUNCTION shown CASCADE")


def test_a_change_that_was_rolled_back_fails_no_writer(pg):
    roles.run(pg, "ann", f"CREATE TABLE t (id int PRIMARY KEY, mood mood); {TRIGGER}")
    with pg.connect(user="ann") as writer:
        writer.execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1")
        pg.execute("BEGIN; ALTER TABLE t OWNER TO bob; ALTER TABLE t DROP mood; ALTER TYPE mood OWNER TO bob; ROLLBACK")
        writer.execute("INSERT INTO t VALUES (1, 'low'); ALTER TABLE t ADD n int; DELETE FROM t; COMMIT")
    assert data(pg) == [{"id": 1, "mood": "low"}, {"id": 1, "mood": "low", "n": None}]


def test_an_old_snapshot_of_a_table_with_built_in_types_fails_no_writer(pg):
    roles.run(pg, "ann", f"CREATE TABLE t (id int PRIMARY KEY, level level); {TRIGGER}; INSERT INTO t VALUES (1)")
    with pg.connect(user="ann") as writer:
        writer.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        roles.run(pg, "ann", 'ALTER TABLE t DROP level, ADD "Later" int DEFAULT 5')
        writer.execute("DELETE FROM t; COMMIT")
    assert data(pg)[-1] == {"id": 1, "Later": 5}
