"""The SQL edition's triggers run as its installer. Other roles need no privilege to write, gain none, and have no cast run."""

import psycopg
import pytest

from harness import roles, sql_edition, supabase
from harness.sql_edition import call


def cast(of_type):
    """Casts to json and text, whose results name the role that ran them."""
    return "".join(f"""CREATE FUNCTION as_{target}({of_type}) RETURNS {target} RETURN to_json('cast by ' || current_user);
                       CREATE CAST ({of_type} AS {target}) WITH FUNCTION as_{target}({of_type}) AS IMPLICIT;"""
                   for target in ("json", "text"))


@pytest.fixture
def pg(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(server, "bob", "CREATE TYPE level AS ENUM ('low', 'a \"b\"')")
    roles.run(server, "ann", "CREATE TYPE mood AS ENUM ('low'); CREATE TYPE pair AS (n int)")
    return server


@pytest.mark.core
def test_only_the_casts_of_the_installer_and_of_superusers_run(pg):
    pg.execute("CREATE EXTENSION hstore")
    roles.run(pg, "bob", f"""{cast('level')} CREATE DOMAIN amount AS int; CREATE TYPE theirs AS (n int);
                             CREATE TYPE taken AS ENUM ('low'); {cast('taken')}""")
    pg.execute("ALTER TYPE taken OWNER TO ann")
    roles.run(pg, "ann", f"""{cast('mood')} CREATE DOMAIN rank AS level; CREATE DOMAIN ranks AS rank[];
        CREATE TYPE mixed AS (levels level[], n int); CREATE TYPE own AS (mood mood, n amount);
        CREATE TABLE t (id int PRIMARY KEY, level level, levels level[], rank rank, ranks ranks, mixed mixed, theirs theirs,
                        amounts amount[], own own, mood mood, pairs hstore, taken taken);
        {call('track', 't', {'workspace_id': 'rank', 'soft_delete': 'level'})};
        INSERT INTO t VALUES (1, 'low', ARRAY[['a "b"', NULL]]::level[], 'low', '{{low}}', '({{low}},1)', '(1)', '{{5}}', '(low,2)',
                              'low', 'a=>1', 'low');
        INSERT INTO t VALUES (2); UPDATE t SET level = NULL WHERE id = 1; DELETE FROM t WHERE id = 1""")
    row = {"id": 1, "level": "low", "levels": [['a "b"', None]], "rank": "low", "ranks": ["low"], "mixed": "({low},1)",
           "theirs": "(1)", "amounts": [5], "own": {"mood": "cast by ann", "n": 2}, "mood": "cast by ann", "pairs": {"a": "1"},
           "taken": "low"}
    assert roles.data(pg) == [row, dict.fromkeys(row) | {"id": 2}, row | {"level": None}, row | {"level": None}]
    assert pg.execute("SELECT workspace_id, payload -> 'previous_attributes' FROM outbox.event WHERE event_type = 't.updated'") == [
        ("low", {"level": "low"})]


# The type of the column `value`, what a superuser does after the writer's snapshot, what bob does then, and the new row.
LATE_CHANGES = [
    ("text", "ALTER TABLE t OWNER TO bob", f"{cast('level')} ALTER TABLE t ALTER value TYPE level USING NULL", "'low'"),
    ("text", "ALTER TABLE t ADD gone int; ALTER TABLE t DROP gone, ADD later level", cast("level"), "'', 'low'"),
    ("text", "ALTER TABLE t OWNER TO bob", f"CREATE TYPE late AS (l level); {cast('late')} ALTER TABLE t ADD l late",
     "'', '(low)'"),
    ("mood", "ALTER TYPE mood OWNER TO bob", cast("mood"), "'low'"),
    ("pair", "ALTER TYPE pair ADD ATTRIBUTE level level", cast("level"), "'(1,low)'"),
]


def test_neither_an_old_snapshot_nor_a_cached_plan_hides_a_cast(pg):
    for of_type, handover, change, values in LATE_CHANGES:
        roles.run(pg, "ann", f"""CREATE TABLE t (id int PRIMARY KEY, value {of_type}); SELECT outbox.track('t');
                                 GRANT INSERT ON t TO bob; DELETE FROM outbox.event""")
        with pg.connect(user="bob") as writer:
            writer.execute("INSERT INTO t VALUES (0)")
            writer.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            pg.execute(handover)
            roles.run(pg, "bob", change)
            if of_type == "pair":
                with pytest.raises(psycopg.errors.SerializationFailure):
                    writer.execute(f"INSERT INTO t VALUES (1, {values})")
                writer.execute("ROLLBACK AND CHAIN")
            writer.execute(f"INSERT INTO t VALUES (1, {values}); COMMIT; INSERT INTO t VALUES (2, {values})")
        assert str(roles.data(pg)).count("low") == 2 and "cast by" not in str(roles.data(pg)), handover
        pg.execute("DROP TABLE t; DROP FUNCTION as_json, as_text CASCADE")


def test_another_role_s_function_in_a_partition_key_does_not_run(pg):
    roles.run(pg, "bob", """
        CREATE FUNCTION zero() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN ASSERT current_user = 'bob'; RETURN 0; END $$;
        CREATE TABLE t (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF t DEFAULT PARTITION BY LIST ((id + zero()));
        CREATE TABLE leaf PARTITION OF part DEFAULT; GRANT ALL ON t, part, leaf TO ann""")
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="function of another role"):
        roles.run(pg, "ann", call("track", "t", {"entity_id": "id"}))


def test_a_table_out_of_the_installer_s_reach_stops_no_update_and_can_be_untracked(pg):
    roles.run(pg, "ann", "CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')")
    pg.execute("CREATE SCHEMA private; ALTER TABLE t OWNER TO bob; ALTER TABLE t SET SCHEMA private")
    assert roles.warnings(pg, "ann", sql_edition.SCRIPT) == ["table private.t keeps its old trigger function"]
    assert pg.value("SELECT rule ->> 'entity' FROM outbox.rules") == "t"
    pg.execute("SELECT outbox.untrack('private.t'); INSERT INTO private.t VALUES (1)")


def test_each_purpose_allows_its_job(pg):
    roles.run(pg, "ann", """CREATE TABLE t (id serial PRIMARY KEY); SELECT outbox.track('t'); GRANT ALL ON t, t_id_seq TO bob;
                            SELECT outbox.grant_access('ann', 'migration')""")
    for purpose, job in (("application", "INSERT INTO t DEFAULT VALUES; SELECT outbox.emit('a', to_jsonb(lastval()))"),
                         ("testing", "SELECT outbox.flush(); TABLE outbox.event"), ("backup", "TABLE outbox.sql_edition_event")):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            roles.run(pg, "bob", job)
        roles.run(pg, "ann", f"SELECT outbox.grant_access('bob', '{purpose}')")
        roles.run(pg, "bob", job)
    pg.run_client("pg_dump", "-f", pg.directory / "dump.sql", user="bob")
    roles.run(pg, "bob", "CREATE TABLE u (id serial PRIMARY KEY); GRANT ALL ON u TO ann")
    assert roles.warnings(pg, "ann", call("track", "u", {})) == ["lastval() will not return the ID of a new row of table public.u"]
    for purpose in "migration", "webhooks":
        with pytest.raises(psycopg.errors.FeatureNotSupported, match=purpose):
            roles.run(pg, "ann", f"SELECT outbox.grant_access('bob', '{purpose}')")


SHADOWS = """
    CREATE FUNCTION public.row_to_json(record) RETURNS json LANGUAGE plpgsql AS $$ BEGIN RAISE 'shadowed'; END $$;
    CREATE FUNCTION public.format(text, text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'shadowed'; END $$;
    CREATE OPERATOR public.|| (FUNCTION = public.format, LEFTARG = text, RIGHTARG = text); CREATE DOMAIN public.jsonb AS int"""


def test_supabase_s_roles_write_their_tables_and_cannot_touch_events(make_server):
    def run_as(role, sql):
        with pg.connect() as session:
            session.execute(f"SET SESSION AUTHORIZATION {role}; SET search_path = public, pg_catalog; CREATE TEMP TABLE pg_type ()")
            if session.info.server_version < 190000:
                session.execute("SET standard_conforming_strings = off")
            session.execute(sql)

    pg = supabase.install(sql_edition.stock_server(make_server))
    pg.execute(f"ALTER DATABASE postgres OWNER TO project; {SHADOWS}")
    for kind in "SCHEMAS", "TABLES", "SEQUENCES", "FUNCTIONS":      # Supabase itself limits them to some schemas
        pg.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE project GRANT ALL ON {kind} TO anon, PUBLIC")
    run_as("project", f"""{sql_edition.SCRIPT} CREATE TABLE notes (id int PRIMARY KEY); SELECT outbox.track('notes');
        ALTER TABLE notes ADD author text DEFAULT current_user; {call('track', 'auth.users', {'columns': ['email']})}""")
    run_as("anon", "INSERT INTO notes VALUES (1), (2); TRUNCATE notes")
    run_as("supabase_auth_admin", "ALTER TABLE auth.users RENAME email TO mail; INSERT INTO auth.users (mail) VALUES ('a')")
    assert pg.execute("""
        SELECT DISTINCT (aclexplode(acl)).grantee::regrole::text FROM (
            SELECT coalesce(proacl, acldefault('f', proowner)), pronamespace FROM pg_proc UNION ALL
            SELECT relacl, relnamespace FROM pg_class UNION ALL SELECT nspacl, oid FROM pg_namespace) AS objects(acl, schema)
         WHERE schema = 'outbox'::regnamespace ORDER BY 1""") == [("pg_monitor",), ("project",)]
    assert pg.execute("""SELECT count(*) BETWEEN 25 AND 35, bool_or(prosecdef OR proacl <> '{project=X/project}') FROM pg_proc
                          WHERE pronamespace = 'outbox'::regnamespace
                            AND (proconfig::text ~ 'search_path') IS NOT TRUE""") == [(True, False)]

    run_as("project", f"""SELECT outbox.untrack('auth.users'); GRANT USAGE ON SCHEMA outbox TO anon;
        GRANT EXECUTE ON FUNCTION outbox.emit, outbox.rule_of TO anon; GRANT SELECT ON outbox.rules, outbox.event TO anon;
        {sql_edition.SCRIPT}""")
    run_as("supabase_auth_admin", "DELETE FROM auth.users")
    run_as("anon", """TABLE outbox.rules; TABLE outbox.event; SELECT outbox.emit('a', '{"data": 1}')""")
    assert roles.data(pg) == [{"id": 1, "author": "anon"}, {"id": 2, "author": "anon"}, {}, {"mail": "a"}, 1]
    assert "WARNING" not in pg.log_text()
