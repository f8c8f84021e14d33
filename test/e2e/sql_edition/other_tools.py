"""What migration tools, dump filters and other extensions do to the script and to its trigger functions."""

import re

import psycopg
import pytest

from harness import sql_edition
from harness.sql_edition import SCRIPT, call, take, warnings_of

TABLE = "CREATE TABLE {} (id serial PRIMARY KEY, note text DEFAULT 'n', secret text DEFAULT 'SECRET')"
RULE = {"exclude": ["secret"], "entity": "it's"}


def minified(sql):
    """As the crudest tool leaves it: this one takes no notice of quotes."""
    return " ".join(re.sub(r"--.*", "", sql).split())


def with_windows_line_ends(sql):
    return sql.replace("\n", "\r\n")


def without_comment_lines(sql):
    """As Liquibase leaves the lines that matter."""
    return re.sub(r"^--.*\n", "", sql, flags=re.MULTILINE)


@pytest.fixture
def pg(make_server):
    server = sql_edition.stock_server(make_server)
    server.execute("CREATE ROLE ann LOGIN CREATEDB; ALTER DATABASE postgres OWNER TO ann")
    return server


@pytest.fixture
def ann(pg):
    with pg.connect(user="ann") as session:
        yield session


def track_tables(session, *tables):
    for table in tables:
        session.execute(f"{TABLE.format(table)}; {call('track', table, RULE)}")


@pytest.mark.core("minified")
@pytest.mark.parametrize("tool", [minified, pytest.param(with_windows_line_ends, marks=pytest.mark.long)])
def test_the_script_and_a_dump_need_neither_comments_nor_their_whitespace(pg, ann, tool):
    ann.execute(tool(SCRIPT))
    track_tables(ann, "t", "u")
    ann.execute("ALTER TABLE t ADD n int; INSERT INTO t DEFAULT VALUES; ALTER TABLE t RENAME secret TO b")
    assert take(ann) == [{"id": 1, "note": "n", "n": None}]

    dump = re.sub(r"^\\.*", "", pg.run_client("pg_dump", "--schema-only", user="ann"), flags=re.MULTILINE)
    unquoted = re.sub(r"(?s)(\$\w*\$).*?\1|'[^']*'", "", dump)
    assert re.findall(r".*\?.*", unquoted) == [], "Liquibase would take a question mark for a parameter"
    ann.execute("CREATE DATABASE copy")
    with pg.connect("copy", "ann") as copy:
        copy.execute(f"{tool(dump)}; RESET ALL")
        copy.execute("ALTER TABLE t ADD secret text DEFAULT 'SECRET'; INSERT INTO t DEFAULT VALUES; INSERT INTO t DEFAULT VALUES")
        assert take(copy) == [{"id": number, "note": "n", "n": None} for number in (1, 2)]
        copy.execute("TRUNCATE u")
        assert take(copy, "headers") == [{"outbox-partial": True}]
    assert "WARNING" not in pg.log_text()


def test_an_update_from_1_5_keeps_rules_hidden_names_and_events(pg, ann):
    ann.execute(sql_edition.released_script("1.5"))
    track_tables(ann, "t")
    ann.execute("ALTER TABLE t RENAME secret TO b; INSERT INTO t DEFAULT VALUES; ALTER TABLE t RENAME b TO c")
    rules, events = "SELECT target, rule FROM outbox.rules", "SELECT to_json(e)::text FROM outbox.event AS e"
    before = pg.execute(rules), pg.execute(events)
    ann.execute(minified(SCRIPT))
    assert (pg.execute(rules), pg.execute(events)) == before
    ann.execute("ALTER TABLE t ADD secret text DEFAULT 'SECRET'; INSERT INTO t DEFAULT VALUES")
    assert take(ann) == [{"id": 1, "note": "n"}, {"id": 2, "note": "n"}]

    ann.execute("CREATE DATABASE fresh")
    pg.execute(f"SET ROLE ann; {SCRIPT}", dbname="fresh")
    objects = """SELECT pg_get_functiondef(oid) FROM pg_proc
                  WHERE pronamespace = 'outbox'::regnamespace AND prorettype <> 'trigger'::regtype
                 UNION SELECT indexdef FROM pg_indexes WHERE schemaname = 'outbox' ORDER BY 1"""
    ann.execute(SCRIPT)
    assert pg.execute(objects) == pg.execute(objects, dbname="fresh")


def test_a_rule_that_1_5_has_lost_names_track_which_repairs_it(ann):
    ann.execute(without_comment_lines(sql_edition.released_script("1.5")))
    track_tables(ann, "t", "unaltered")
    ann.execute("ALTER TABLE t ADD n int")
    warnings = warnings_of(ann)
    ann.execute(f"{SCRIPT} SELECT outbox.record_migration(), outbox.warn_of_rules()")
    assert warnings == 2 * [f"table public.{table} has lost its rule" for table in ("t", "unaltered")]
    assert ann.execute("SELECT rule FROM outbox.rules").fetchall() == [(None,), (None,)]
    for statement in "INSERT INTO t DEFAULT VALUES", "TRUNCATE t", call("alter_rule", "t", {}):
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match=r"(?s)table public.t has lost.*HINT.*outbox.track\("):
            ann.execute(statement)
    ann.execute(f"{call('track', 't', RULE)}; INSERT INTO t DEFAULT VALUES; INSERT INTO unaltered DEFAULT VALUES")
    assert take(ann) == [{"id": 2, "note": "n", "n": None}, {"id": 1, "note": "n"}]
    ann.execute("TRUNCATE t; SELECT outbox.untrack('unaltered')")
    assert take(ann, "headers") == [{"outbox-partial": True}]


@pytest.mark.parametrize("ending", ["", "RAISE 'no DDL today';"], ids=["accepted", "refused"])
def test_an_event_trigger_that_uses_a_sequence_does_not_change_lastval(pg, ann, ending):
    ann.execute(SCRIPT)
    track_tables(ann, "t")
    ann.execute("INSERT INTO t DEFAULT VALUES; ALTER TABLE t ADD n int")
    pg.execute(f"""CREATE SEQUENCE schema_version START 5310; GRANT ALL ON schema_version TO PUBLIC;
                   CREATE FUNCTION count_ddl() RETURNS event_trigger LANGUAGE plpgsql AS
                       $$ BEGIN PERFORM nextval('public.schema_version'); {ending} END $$;
                   CREATE EVENT TRIGGER count_ddl ON ddl_command_end EXECUTE FUNCTION count_ddl()""")
    ann.execute("INSERT INTO t DEFAULT VALUES")
    assert ann.execute("SELECT lastval()").fetchone() == (2,)
    assert pg.value("SELECT is_called FROM schema_version")
