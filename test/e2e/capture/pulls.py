"""outbox.adopt() on a foreign table: what a worker makes of the rows of another server."""

import json
import re
import subprocess

import psycopg
import pytest

from harness import build, handlers, sources, sql_edition
from harness.pages import blocks, section
from harness.sources import (PASSWORD, PLANE, adopt, as_owner, import_tables, insert, payloads, prepare, problems, wait_drained,
                             wait_pull)
from harness.waiting import wait_until

FIELDS = """event_id::text, event_type::text, entity_type::text, entity_id::text, payload::text, workspace_id::text,
            initiator_type::text, created_at"""


@pytest.fixture
def source(make_server):
    return sources.open_source(make_server(shared_preload_libraries="", timezone="Asia/Kathmandu", datestyle="German"))


@pytest.fixture
def pg(brokerless):
    return brokerless


@pytest.mark.core
def test_pending_rows_become_the_same_events_and_are_marked(pg, source):
    prepare(pg, source)
    insert(source, 10, 250)
    source.execute("UPDATE outbox SET processed_at = now() WHERE id <= 5; UPDATE outbox SET claimed_at = now() WHERE id <= 50")
    result = adopt(pg)
    assert (result["key"], result["order_by"], result["columns"]["processed_at"]) == (["id"], ["id"], "processed_at")
    source.execute("""INSERT INTO outbox (event_type, payload, workspace_id) VALUES ('é', '"😀"', gen_random_uuid())""")
    wait_drained(source)
    with source.connect(options="-c datestyle=ISO") as session:
        expected = session.execute(f"SELECT {FIELDS} FROM outbox WHERE id > 5 ORDER BY id").fetchall()
    assert pg.execute(f"SELECT {FIELDS} FROM outbox.event ORDER BY id") == expected
    wait_pull(pg, "(source, state, pulled, duplicates, dead, errors) = ('remote.outbox', 'idle', 2496, 0, 0, 0) AND lag < '2 s'")
    assert "WARNING" not in pg.log_text()
    assert problems(pg) == {} and 'outbox_pull_pulled_total{database="postgres",table="remote.outbox"} 2496' in pg.value(
        "SELECT outbox.metrics()")
    pg.execute("SELECT outbox.untrack('remote.outbox')")
    wait_until(lambda: not pg.pids("outbox_relay pull"))


def test_a_partitioned_table_with_a_status_and_other_names(pg, source):
    as_owner(source, """
        CREATE TYPE phase AS ENUM ('new', 'claimed', 'sent', 'held');
        CREATE TABLE "Jobs" ("Region" text, code text, "Kind" text, body text, status phase, "timestamp" timestamp,
                             PRIMARY KEY ("Region", code)) PARTITION BY LIST ("Region");
        CREATE TABLE a PARTITION OF "Jobs" FOR VALUES IN ('a'); CREATE TABLE b PARTITION OF "Jobs" DEFAULT;
        INSERT INTO "Jobs" VALUES ('a', '1', 't', '1', 'held', '2020-01-01'), ('b"\\,', 'NULL', 't', 'plain', 'new', '2020-01-03'),
                                  ('a', '2', 't', '{"a":  1}', 'claimed', '2020-01-02')""")
    pg.execute("CREATE TYPE phase AS ENUM ()")
    import_tables(pg, source.port)
    pg.execute('ALTER FOREIGN TABLE remote."Jobs" RENAME body TO payload; ALTER FOREIGN TABLE remote."Jobs" RENAME TO jobs')
    adopt(pg, "remote.jobs", columns={"event_type": "Kind"}, pending_status=["new", "claimed"], processed_status="sent")
    wait_until(lambda: source.value("""SELECT count(*) FROM "Jobs" WHERE status = 'sent'""") == 2)
    assert payloads(pg) == ['{"a":  1}', '"plain"']
    assert pg.value("SELECT min(created_at) = '2020-01-02 00:00Z' FROM outbox.event")
    assert "no index for pending rows" in pg.log_text() and "neither pending nor processed" in pg.log_text()


def test_a_foreign_table_that_omits_columns_of_the_event_is_refused(pg, source):
    prepare(pg, source)
    pg.execute("ALTER FOREIGN TABLE remote.outbox DROP workspace_id, DROP initiator_type, DROP claimed_at, DROP id")
    hint = '"columns": {"workspace_id": null, "initiator_type": null}'
    with pytest.raises(psycopg.errors.FdwColumnNameNotFound, match=f"(?s)of the source: workspace_id, initiator_type\n.*{hint}"):
        adopt(pg)
    assert "project_id" in adopt(pg, columns={"workspace_id": None, "initiator_type": None})["columns"]


def test_the_suggested_index_serves_where_a_pollers_index_does_not(pg, source):
    prepare(pg, source, PLANE + " AND claimed_at IS NULL")
    adopt(pg)
    (statement,) = re.findall("Run this at the source.*: (.*)", pg.log_text())
    source.execute(statement)
    adopt(pg)
    assert pg.log_text().count("no index for pending rows") == 1


def test_the_guide_runs(pg, source):
    source.execute("ALTER DATABASE postgres OWNER TO plane")
    (_, commands), (_, example), (_, shown) = blocks(section("how-to/managed.md", "## Capture changes at the source"))
    as_owner(source, subprocess.check_output(commands.partition(" > ")[0], shell=True, cwd=build.SOURCE, text=True))
    assert shown.strip() in source.psql("-AtF", " | ", "-c", f"SET ROLE plane; {example}")
    pg.execute(sql_edition.DESTINATION)
    sql_edition.pull(pg, source)
    as_owner(source, PLANE + "; GRANT SELECT, UPDATE (processed_at) ON outbox TO relay")
    pg.psql("-c", blocks(section("how-to/managed.md", "## Pull an outbox table"))[0][1])
    insert(source, 1)
    wait_until(lambda: sorted(row[0] for row in pg.execute("SELECT event_type FROM outbox.event")) == ["issues.created", "t"])
    wait_until(lambda: source.value("SELECT count(*) FROM outbox.event") == 0)
    source.execute(blocks(section("how-to/managed.md", "## Pull an outbox table"))[1][1])
    wait_until(lambda: pg.value("SELECT sum(duplicates) FROM outbox.pull_stats()") == 1)
    pg.psql("-c", blocks(section("how-to/managed.md", "## Let the source sleep"))[0][1])


def test_a_pull_takes_turns_with_a_handler_in_one_worker_slot(make_server, source):
    pg = make_server(max_worker_processes=4).start()
    pg.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    handlers.create_relay(pg)
    prepare(pg, source)
    adopt(pg)
    for step in range(2):
        insert(source, 5, 10, first=1 + 10 * step)
        handlers.assert_exact(pg, 50 * (step + 1))
    wait_pull(pg, "(pulled, errors) = (100, 0)")


@pytest.mark.core
def test_rows_without_an_id_are_deleted_and_a_reused_key_is_a_new_event(pg, source):
    prepare(pg, source, "CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', payload json DEFAULT '1')")
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="would have to be deleted"):
        adopt(pg)
    adopt(pg, keep_rows=False)
    for count in 1, 2:
        source.execute("TRUNCATE outbox RESTART IDENTITY; INSERT INTO outbox DEFAULT VALUES")
        wait_until(lambda: source.value("SELECT count(*) FROM outbox") == 0)
        assert payloads(pg) == ["1"] * count


def test_invalid_rows_are_set_aside_and_reported(pg, source):
    prepare(pg, source, "CREATE TABLE outbox (id serial PRIMARY KEY, type text, payload text, meta json,"
                        " processed_at timestamptz)")
    pg.execute("ALTER FOREIGN TABLE remote.outbox ALTER payload TYPE json")
    source.execute("""INSERT INTO outbox (type, payload, meta) VALUES ('t', '1', NULL), (NULL, '2', NULL), ('t', 'private', NULL),
                             ('t', '4', '[]'), (repeat('t', 256), '5', NULL), ('t', '6', '{"a": 1}')""")
    adopt(pg, columns={"headers": "meta"})
    wait_drained(source)
    assert payloads(pg) == ["1", "6"]
    assert pg.execute("SELECT fields #>> '{key,0}', fields ->> 'payload' FROM outbox.pull_dead ORDER BY 1") == [
        ("2", "2"), ("3", "private"), ("4", "4"), ("5", "5")]
    assert problems(pg) == {"pull failures": "degraded"} and "4 invalid rows became dead letters" in pg.log_text()
    assert "private" not in pg.psql("-c", "SET ROLE pg_monitor; SELECT outbox.pull_stats(), outbox.health(), outbox.metrics()")
    pg.execute("DELETE FROM outbox.pull_dead")
    assert problems(pg) == {}


def test_large_rows_are_pulled_in_small_batches(pg, source):
    prepare(pg, source)
    source.execute("INSERT INTO outbox (event_type, payload)"
                   " SELECT 't', to_jsonb(i || repeat('x', 3000000)) FROM generate_series(10, 29) i")
    adopt(pg)
    wait_drained(source)
    assert pg.execute("SELECT array_agg(substr(payload::text, 2, 2)::int ORDER BY id), count(DISTINCT xid) >= 7"
                      " FROM outbox.event") == [(list(range(10, 30)), True)]


@pytest.mark.parametrize("trigger, detail", [
    ("RETURN NULL", "rows stay pending"), ("new.processed_at := NULL; RETURN new", "rows stay pending"),
    ("RAISE 'private'", "SQLSTATE P0001$")], ids=["skips", "undoes", "raises"])
def test_a_source_that_does_not_keep_its_marks_is_reported_and_makes_no_second_event(pg, source, trigger, detail):
    prepare(pg, source)
    as_owner(source, f"CREATE FUNCTION spoil() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {trigger}; END $$;"
                     " CREATE TRIGGER spoil BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION spoil()")
    source.execute("INSERT INTO outbox (event_id, event_type) VALUES (NULL, 't'), (DEFAULT, 't')")
    adopt(pg)
    wait_pull(pg, f"state = 'backing off' AND detail ~ '{detail}' AND lag > '1 s'")
    assert (problems(pg), problems(pg, "1 s")) == ({"pull stalled": "degraded"}, {"pull stalled": "failing"})
    assert len(payloads(pg)) == 2 and ("private" in pg.log_text()) == ("private" in trigger)
    source.execute("DROP TRIGGER spoil ON outbox; UPDATE outbox SET processed_at = now()")
    wait_until(lambda: problems(pg) == {})


def test_a_row_that_returns_to_earlier_values_makes_an_event_each_time(pg, source):
    prepare(pg, source, "CREATE TABLE outbox (id int PRIMARY KEY, type text, payload json, created_at timestamptz DEFAULT now(),"
                        " processed_at timestamptz)")
    adopt(pg)
    for value in "101":
        source.execute("INSERT INTO outbox VALUES (1, 't', %s) ON CONFLICT (id) DO UPDATE"
                       " SET payload = excluded.payload, processed_at = NULL", (value,))
        wait_drained(source)
    assert payloads(pg) == ["1", "0", "1"]


def test_a_bad_time_or_byte_makes_only_its_row_invalid(pg, source):
    source.execute("CREATE DATABASE bytes ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0 OWNER plane")
    table = "CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', payload text, created_at text, sent boolean)"
    source.execute(f"SET ROLE plane; {table}; INSERT INTO outbox (payload, created_at)"
                   r" VALUES ('1', 'never'), (E'\xe9', NULL), (E'\xc3\xa9', NULL); RESET ROLE", dbname="bytes")
    prepare(pg, source, table)
    pg.execute("ALTER SERVER source OPTIONS (SET dbname 'bytes');"
               " ALTER FOREIGN TABLE remote.outbox ALTER created_at TYPE timestamptz")
    adopt(pg)
    wait_pull(pg, "(state, pulled, dead) = ('idle', 1, 2)")
    assert payloads(pg) == ['"é"']


@pytest.mark.core
def test_no_function_of_another_role_runs_at_the_source(pg, source):
    source.execute("CREATE FUNCTION public.quote_ident(name) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'called'; END $$")
    as_owner(source, PLANE)
    import_tables(pg, source.port)
    assert adopt(pg)["key"] == ["id"]


def test_adopt_warns_of_what_could_reorder_or_hide_events(pg, source):
    prepare(pg, source, """
        CREATE TABLE outbox (id uuid, version int, type text, payload json, created_at timestamptz, PRIMARY KEY (id, version));
        ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""")
    adopt(pg, keep_rows=False)
    assert all(warning in pg.log_text() for warning in ("in the order of created_at", "is not unique", "row security"))


def test_adopt_checks_the_source_and_the_rules_of_postgres_fdw(pg, source):
    prepare(pg, source, PLANE + "; CREATE TABLE keyless (type text, payload json, sent boolean)")

    def refusal(change=None, table="remote.outbox", user="puller", **options):
        with pg.connect(autocommit=False) as session, pytest.raises(psycopg.Error) as error:
            session.execute(f"{change or 'SELECT'}; SET ROLE {user}")
            session.execute("SELECT outbox.adopt(%s, %s)", (table, json.dumps(options)))
        assert PASSWORD not in str(error.value)
        return str(error.value)

    mapping = "ALTER USER MAPPING FOR puller SERVER source OPTIONS"
    assert "no primary key" in refusal(table="remote.keyless")
    assert "cannot tell existing rows" in refusal(carry_over=False)
    assert "has no password" in refusal(f"{mapping} (DROP password)")
    assert "authentication failed" in refusal(f"{mapping} (SET password 'wrong')")
    assert "did not ask for the password" in refusal(f"{mapping} (SET user 'postgres')")
    assert "did not ask for the password" in refusal(f"{mapping} (SET user 'postgres')", user="postgres")
    assert "must be owner" in refusal("ALTER FOREIGN TABLE remote.outbox OWNER TO postgres")
    assert "does not exist" in refusal("ALTER FOREIGN TABLE remote.outbox ADD ordering_key text")
    assert "postgres_fdw" in refusal("CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w;"
                                     " CREATE FOREIGN TABLE other (type text) SERVER s", "other", "postgres")
    as_owner(source, "REVOKE UPDATE ON outbox FROM plane")
    assert "permission denied" in refusal()
    as_owner(source, "CREATE TABLE child () INHERITS (outbox)")
    assert "inheritance children" in refusal()
    assert pg.value("SELECT count(*) FROM outbox.pull") == 0


def test_the_worker_follows_its_user_mapping_and_ends_with_the_foreign_table(pg, source):
    prepare(pg, source)
    adopt(pg)
    wait_pull(pg, "state = 'idle'")
    pg.execute("ALTER USER MAPPING FOR puller SERVER source OPTIONS (SET password 'next')")
    wait_pull(pg, "last_error ~ 'authentication failed' AND errors > 0")
    source.execute("ALTER ROLE plane PASSWORD 'next'")
    insert(source, 1)
    wait_drained(source)
    pg.execute("SET ROLE puller; DROP FOREIGN TABLE remote.outbox; RESET ROLE")
    assert "ends its pull" in pg.log_text() and pg.value("SELECT count(*) FROM outbox.pull") == 0
    wait_until(lambda: not pg.pids("outbox_relay pull"))


@pytest.mark.parametrize("copy", ["dump", "template"])
def test_a_copy_takes_no_rows_until_it_is_adopted_again(pg, source, copy):
    prepare(pg, source)
    adopt(pg)
    pg.set(outbox_relay__databases="none")
    wait_until(lambda: not pg.pids("outbox_relay pull") + pg.pids("outbox_relay keeper"))
    pg.execute(f"CREATE DATABASE copy TEMPLATE {'postgres' if copy == 'template' else 'template0'}")
    if copy == "dump":
        pg.run_client("pg_dump", "-f", pg.directory / "dump")
        pg.psql("-f", pg.directory / "dump", dbname="copy")
    insert(source, 1)
    pg.set(outbox_relay__databases="copy")
    wait_until(lambda: 'pull "remote.outbox" is paused because it was restored' in pg.log_text())
    assert problems(pg, dbname="copy")["pull paused"] == "degraded" and not pg.pids("outbox_relay pull")
    adopt(pg, dbname="copy")
    wait_pull(pg, "pulled = 1", dbname="copy")


def test_a_pull_does_not_look_for_the_problems_of_a_small_log(pg, source):
    calls = "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = %s"
    pg.set(track_functions="all")
    prepare(pg, source)
    adopt(pg)
    insert(source, 1)
    wait_drained(source)
    pg.execute("SELECT outbox.untrack('remote.outbox')")
    wait_until(lambda: not pg.pids("outbox_relay pull"))
    assert pg.value(calls, ("free_disk_space",)) > 0 == pg.value(calls, ("database_problems",))
