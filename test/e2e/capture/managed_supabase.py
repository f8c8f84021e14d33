"""examples/managed/capture.sql under Supabase's roles, default privileges and row security."""

import json

import psycopg
import pytest

from harness import build, releases, sources, supabase
from harness.pages import blocks, section
from harness.pgbouncer import pgbouncer
from harness.waiting import wait_until

pytestmark = pytest.mark.long   # the SQL edition has replaced the file, which no longer changes

CAPTURE = (build.SOURCE / "examples/managed/capture.sql").read_text(encoding="utf-8")
TRIGGER = """CREATE TRIGGER "!outbox" AFTER INSERT OR UPDATE OR DELETE ON {} FOR EACH ROW EXECUTE FUNCTION outbox_capture('{}')"""
NOTES = """
    CREATE TABLE notes (id int PRIMARY KEY, author text DEFAULT current_user);
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON notes USING (author = current_user);
""" + TRIGGER.format("notes", "{}")


@pytest.fixture
def source(make_server):
    return supabase.install(sources.open_source(make_server(shared_preload_libraries="")))


def run_as(source, role, sql):
    with source.connect(user="authenticator" if role in supabase.API_ROLES else role) as session:
        session.execute(f"SET ROLE {role}")
        cursor = session.execute(sql)
        return cursor.fetchall() if cursor.description else None


def assert_closed_to_the_api(source):
    for role in supabase.API_ROLES:
        for sql in ("SELECT FROM outbox_events", "DELETE FROM outbox_events", "TRUNCATE outbox_events",
                    "INSERT INTO outbox_events (event_type, entity_type, payload) VALUES ('t', 't', '1')",
                    "SELECT setval('outbox_events_id_seq', 1)",
                    "CREATE TEMP TABLE forged (id int PRIMARY KEY);" + TRIGGER.format("forged", '{"entity": "notes"}')):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                run_as(source, role, sql)


def test_the_roles_of_the_api_write_to_their_tables_and_cannot_touch_events(source):
    run_as(source, "project", CAPTURE + NOTES)
    assert_closed_to_the_api(source)
    run_as(source, "anon", "INSERT INTO notes VALUES (1)")
    assert source.value("SELECT payload -> 'data' FROM outbox_events") == {"id": 1, "author": "anon"}


def test_the_file_updates_an_installation_of_1_2(source):
    released = releases.file_of("1.2", "examples/managed/capture.sql") or pytest.skip("it needs the git history")
    run_as(source, "project", released + NOTES)
    run_as(source, "project", "GRANT SELECT, DELETE ON outbox_events TO plane; INSERT INTO notes VALUES (1)")
    assert len(run_as(source, "anon", "SELECT 1 FROM outbox_events")) == 1
    with source.connect(user="authenticator") as anon:
        anon.execute("SET ROLE anon; CREATE TEMP TABLE early (id int PRIMARY KEY);" + TRIGGER.format("early", "{}"))
        for _ in range(2):
            run_as(source, "project", CAPTURE)
        assert "early lets another role make or read events" in source.log_text()
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            anon.execute("INSERT INTO early VALUES (1)")
    assert_closed_to_the_api(source)
    run_as(source, "authenticated", "INSERT INTO notes VALUES (2)")
    for privilege in "SELECT", "DELETE":
        assert source.value("SELECT has_table_privilege('plane', 'outbox_events', %s)", (privilege,))
    assert source.execute("SELECT id, entity_id FROM outbox_events ORDER BY id") == [(1, "1"), (2, "2")]


def test_a_table_of_another_role_is_captured_and_pulled_through_the_pooler(source, brokerless):
    rule = '{"exclude": ["encrypted_password"], "ignore": ["last_sign_in_at"]}'
    run_as(source, "project", CAPTURE + TRIGGER.format("auth.users", rule))
    (_, grants), = blocks(section("how-to/managed.md", "## Supabase"))
    run_as(source, "project", grants.replace("TO relay", "TO plane"))
    run_as(source, "supabase_auth_admin", """
        INSERT INTO auth.users (email, encrypted_password, raw_user_meta_data) VALUES ('ann@example.com', 'secret', '{"a": 1}');
        UPDATE auth.users SET last_sign_in_at = now(); UPDATE auth.users SET email = NULL;
        UPDATE auth.users SET deleted_at = now()""")
    with pgbouncer(source, "plane", pool_size=2, password=sources.PASSWORD) as port:
        sources.import_tables(brokerless, source.port, pooler=port)
        sources.adopt(brokerless, "remote.outbox_events", keep_rows=False)
        wait_until(lambda: source.value("SELECT count(*) FROM outbox_events") == 0)
        assert sources.problems(brokerless) == {} and "WARNING" not in brokerless.log_text()
    events = brokerless.execute("SELECT event_type, payload FROM outbox.event ORDER BY id")
    assert [event_type for event_type, _ in events] == ["users.created", "users.updated", "users.deleted"]
    assert events[0][1]["data"]["raw_user_meta_data"] == {"a": 1} and "secret" not in json.dumps(events)
    assert events[1][1]["previous_attributes"] == {"email": "ann@example.com"}


TYPES_WITH_CASTS = """
    CREATE TYPE auth.level AS ENUM ('low'); CREATE TYPE auth.pair AS (level auth.level, n int);
    CREATE DOMAIN auth.amount AS int NOT NULL; CREATE DOMAIN auth.rank AS auth.level;
    CREATE FUNCTION auth.to_json(auth.level) RETURNS json LANGUAGE plpgsql AS $$ BEGIN RAISE 'ran as %', current_user; END $$;
    CREATE FUNCTION auth.to_text(auth.level) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'ran as %', current_user; END $$;
    CREATE CAST (auth.level AS json) WITH FUNCTION auth.to_json AS IMPLICIT;
    CREATE CAST (auth.level AS text) WITH FUNCTION auth.to_text AS IMPLICIT"""


def test_the_casts_of_that_role_do_not_run(source):
    run_as(source, "project", CAPTURE + TRIGGER.format("auth.users", "{}"))
    run_as(source, "supabase_auth_admin", TYPES_WITH_CASTS + """;
        ALTER TABLE auth.users ADD level auth.level, ADD levels auth.level[], ADD safe auth.pair, ADD changed auth.rank,
                               ADD amount auth.amount, ADD tags int[], ADD absent auth.pair;
        INSERT INTO auth.users (level, levels, safe, changed, amount, tags) VALUES ('low', '{low}', '(low,1)', 'low', 5, '{1}');
        UPDATE auth.users SET amount = 6; DELETE FROM auth.users""")
    created, updated, _ = (row[0] for row in source.execute("SELECT payload FROM outbox_events ORDER BY id"))
    assert created["data"].items() >= {"level": "low", "levels": "{low}", "safe": "(low,1)", "changed": "low", "amount": 5,
                                       "tags": [1], "absent": None}.items()
    assert updated["previous_attributes"] == {"amount": 5}


def test_the_casts_do_not_run_under_an_old_snapshot_either(source):
    run_as(source, "project", CAPTURE + TRIGGER.format("auth.users", "{}"))
    run_as(source, "supabase_auth_admin", "ALTER TABLE auth.users ADD changed int")
    with source.connect(user="supabase_auth_admin") as old:
        old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        run_as(source, "supabase_auth_admin",
               TYPES_WITH_CASTS + "; ALTER TABLE auth.users DROP changed, ALTER email TYPE auth.level USING NULL")
        old.execute("INSERT INTO auth.users (email) VALUES ('low'); COMMIT")
    assert source.value("SELECT payload #>> '{data,email}' FROM outbox_events") == "low"
