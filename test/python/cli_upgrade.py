"""`outbox-relay upgrade`, its checks, and the other commands before it."""

from uuid import UUID

import pytest
from psycopg.sql import quote

from harness import releases
from harness.command import CONTROLS
from harness.releases import CURRENT
from outbox_relay.cli.upgrade import checks, script

# It would end a comment, a quotation and a psql command.
NAME = "é\"'\\\nDROP TABLE kept; --\x1b"
IDENTIFIER = '"' + NAME.replace('"', '""') + '"'
CONSUMER = """INSERT INTO outbox.relay (name, options, log_id) VALUES ('search', '{"consumer": "postgres"}', gen_random_uuid())"""
# Without check_function_bodies, the text of a routine need not be valid.
CALLERS = {
    "qualified": ("SELECT outbox.pause('a'), outbox.pause('b')", "", "pause"),
    "spelled": ('SELECT "outbox" . "resume_inbox"\n(1)', "SET search_path = ''", "resume_inbox"),
    "shouted": ("CALL OUTBOX.DRAIN('a')", "", "drain"),
    "dynamic": ("EXECUTE 'SELECT outbox.nack($1)'", "", "nack"),
    "own_path": ("SELECT retry('a')", "SET search_path = public, outbox", "retry"),
    "set_path": ("SET search_path TO outbox; SELECT retry('a')", "", "retry"),
    "clients_path": ("SELECT redrive('a')", "", "redrive"),
    "other_path": ("SELECT redrive('a')", "SET search_path = public", None),
    "other_function": ("SELECT retry('a')", "", None),
    "other_schema": ("SELECT public.pause('a'), my_outbox.skip(1), my_ack(1)", "", None),
    "current": ("SELECT outbox.pause_destination('relay', 'a'), outbox.ack_events('a', NULL)\n  -- not outbox.ack('a')", "", None),
}


def add_database(pg, name, version, sql="SELECT"):
    pg.execute(f"CREATE DATABASE {name}")
    releases.install_catalog(pg, version, dbname=name)
    pg.execute(sql, dbname=name)


def listed(result, check):
    return [(item["object"], item["advice"]) for item in result["items"] if item["check"] == check]


def version_of(pg, dbname):
    return pg.value("SELECT extversion FROM pg_extension WHERE extname = 'outbox_relay'", dbname=dbname)


def may_call(pg, role, routine):
    return pg.value("SELECT has_function_privilege(%s, %s::regproc, 'EXECUTE')", (role, f"outbox.{routine}"), dbname="app")


def run_script(pg, text):
    (pg.directory / "upgrade.sql").write_text(text, encoding="utf-8")
    pg.psql("-f", pg.directory / "upgrade.sql")


@pytest.mark.core
def test_every_database_is_upgraded_although_one_is_locked_and_one_needs_action(command, resting):
    add_database(resting, "app", "1.6", "GRANT EXECUTE ON FUNCTION outbox.redrive_webhook TO pg_monitor")
    add_database(resting, "locked", "1.4")
    add_database(resting, "old", "1.0")
    with resting.connect("locked") as holder, holder.transaction():
        holder.execute("LOCK outbox.relay")
        results = command.json("upgrade", "--all", "--lock-timeout=0.2", code=1)
    assert "--lock-timeout" in command.errors and "--yes" in command.errors
    assert [tuple(row.values())[:4] for row in results] == [
        ("app", "action needed", "1.6", "1.6"), ("locked", "failed", "1.4", "1.4"), ("old", "upgraded", "1.0", CURRENT),
        ("postgres", "up to date", CURRENT, CURRENT), ("template1", "not installed", None, None)]
    assert "upgraded" in command("upgrade", "-d", "locked")
    assert "lacks the extension" in command.error("upgrade", "-d", "template1")

    grant = "GRANT EXECUTE ON ROUTINE outbox.resend TO pg_monitor;"
    assert grant in command("upgrade", "-d", "app", code=7) and version_of(resting, "app") == "1.6"
    printed = command("upgrade", "-d", "app", "--yes")
    assert grant in printed and script.UPDATE not in printed
    assert version_of(resting, "app") == CURRENT and not may_call(resting, "pg_monitor", "resend")


@pytest.mark.parametrize("version", ["1.0", "1.6"])
def test_the_other_commands_name_the_update(command, resting, tmp_path, version):
    add_database(resting, "app", version)
    (tmp_path / "outbox.yaml").write_text("relays: {}")
    for arguments in (["tail"], ["trace", UUID(int=1)], ["pause", "*"], ["resume", "*"], ["resend", "*"], ["config", "export"],
                      ["config", "plan", tmp_path / "outbox.yaml"], ["config", "apply", tmp_path / "outbox.yaml"]):
        assert f"version {version}" in command.error(*arguments, "-d", "app") and "Run outbox-relay upgrade" in command.errors
    assert "Run outbox-relay upgrade" in command("status", "-d", "app", code=5)
    assert command.json("status", "-d", "app", code=5)["status"] == "failing"
    assert resting.value("SELECT status FROM outbox.health()", dbname="app") == "failing"


@pytest.mark.parametrize("version", releases.RELEASES)
def test_a_fresh_installation_of_each_release_is_ready(command, resting, version):
    add_database(resting, "app", version)
    (result,) = command.json("upgrade", "--check", "-d", "app")
    assert (result["result"], result["items"], version_of(resting, "app")) == ("ready", [], version)


def test_each_routine_that_the_update_removes_has_a_replacement(command, resting):
    def documented():
        return {name for name, in resting.execute("""
            SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
               AND obj_description(oid, 'pg_proc') NOT LIKE 'Internal%'""", dbname="app")}

    add_database(resting, "app", "1.6")
    before = documented()
    command("upgrade", "-d", "app")
    assert before - documented() == set(checks.REMOVED)
    assert {replacement for replacement, _ in checks.REMOVED.values()} <= documented()


def test_dependent_objects_are_listed_and_survive_the_refused_update(command, resting):
    add_database(resting, "app", "1.6", """
        CREATE VIEW retried AS SELECT outbox.retry('a') AS a, outbox.retry('b') AS b;
        CREATE VIEW current AS SELECT outbox.retry_now('relay', 'a');
        CREATE FUNCTION acknowledge() RETURNS int RETURN outbox.ack('a');
        CREATE TABLE t (n bigint DEFAULT outbox.discard_webhook('a'))""")
    (result,) = command.json("upgrade", "--check", "-d", "app", code=7)
    assert listed(result, "dependent objects") == [
        ("default value for column n of table public.t",
         "replace outbox.discard_webhook() with outbox.discard_dead('webhook', name)"),
        ("function public.acknowledge()", "replace outbox.ack() with outbox.ack_events(relay, event_ids)"),
        ("view public.retried", "replace outbox.retry() with outbox.retry_now('relay', name)")]
    assert len(result["items"]) == 3
    assert "view public.retried" in command("upgrade", "--yes", "-d", "app", code=1)
    assert command.json("upgrade", "--check", "-d", "app", code=7) == [result]
    resting.execute("DROP VIEW retried; DROP FUNCTION acknowledge; DROP TABLE t", dbname="app")
    assert "upgraded" in command("upgrade", "-d", "app")


def test_calls_are_found_in_sources_also_through_a_search_path(command, resting):
    def callers():
        (result,) = command.json("upgrade", "--check", "-d", "app", code=7)
        return sorted((name, advice.split()[1]) for name, advice in listed(result, "routines"))

    add_database(resting, "app", "1.6", "SET LOCAL check_function_bodies = off; CREATE FUNCTION retry(text) RETURNS int RETURN 1;"
                 + "".join(f"CREATE PROCEDURE {name}() LANGUAGE plpgsql {setting} AS $${source}$$;"
                           for name, (source, setting, _) in CALLERS.items()))
    expected = [(f"function public.{name}()", f"outbox.{called}()") for name, (_, _, called) in CALLERS.items() if called]
    assert callers() == sorted(expected)
    resting.execute("CREATE ROLE ann; ALTER ROLE ann IN DATABASE app SET search_path = outbox, public")
    assert callers() == sorted([*expected, ("function public.other_function()", "outbox.retry()")])


def test_the_printed_script_updates_and_keeps_the_grants_whatever_the_names_are(command, resting):
    resting.execute(f"CREATE ROLE {IDENTIFIER}; CREATE ROLE oncall; CREATE ROLE lead; CREATE ROLE guest LOGIN")
    add_database(resting, "app", "1.6", f"""
        CREATE TABLE kept (); {CONSUMER};
        CREATE FUNCTION {IDENTIFIER}() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM outbox.resume(''a''); END';
        GRANT EXECUTE ON FUNCTION outbox.pause_inbox, outbox.pause_webhook TO {IDENTIFIER};
        GRANT EXECUTE ON FUNCTION outbox.redrive_inbox, outbox.resend, outbox.ack TO oncall;
        GRANT EXECUTE ON PROCEDURE outbox.drain TO PUBLIC; GRANT EXECUTE ON FUNCTION outbox.skip TO lead WITH GRANT OPTION""")
    add_database(resting, "other", "1.0", "GRANT EXECUTE ON FUNCTION outbox.retry TO oncall")
    with resting.connect() as session:
        session.execute("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = 'other'")
        session.execute(f"ALTER DATABASE other RENAME TO {IDENTIFIER}")
    assert "only a superuser" in command.error("upgrade", "--check", "-d", "app", "-U", "guest")
    (result,) = command.json("upgrade", "--check", "-d", "app", code=7)
    assert listed(result, "consumers") == [('relay "search"', "its clients must call outbox.ack_events(relay, event_ids)")]
    assert len(listed(result, "grants")) == 6
    assert result["sql"].count("GRANT EXECUTE") == 3 and "outbox.skip_event TO lead WITH GRANT OPTION;" in result["sql"]

    run_script(resting, command("upgrade", "--check", "--all", code=7))
    assert {row["result"] for row in command.json("upgrade", "--check", "--all")} == {"up to date", "not installed"}
    assert may_call(resting, NAME, "pause_destination") and may_call(resting, "guest", "drain_destination")
    assert not may_call(resting, NAME, "resend") and resting.execute("SELECT count(*) FROM kept", dbname="app") == [(0,)]


def test_the_sources_of_credentials_are_listed(command, make_server):
    pg = make_server(outbox_relay__databases="none", outbox_relay__credentials_command="echo hunter2").start()
    add_database(command.use(pg), "app", "1.6")
    with releases.as_released(pg, "app") as session:
        session.execute("""CREATE SERVER mq FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1', port '1');
                           CREATE USER MAPPING FOR PUBLIC SERVER mq OPTIONS (credentials_file '/hunter2')""")
    (result,) = command.json("upgrade", "--check", "-d", "app", code=7)
    assert {name for name, _ in listed(result, "credentials")} == {"outbox_relay.credentials_command",
                                                                   'credentials_file of server "mq"'}
    assert "hunter2" not in str(result)


def test_a_database_that_is_newer_than_the_server_is_not_told_to_update(command, resting):
    resting.execute("CREATE DATABASE app")
    resting.execute("CREATE EXTENSION outbox_relay; UPDATE pg_extension SET extversion = '99.0' WHERE extname = 'outbox_relay'",
                    dbname="app")
    assert "Install version 99.0 on the server" in command.error("pause", "*", "-d", "app")
    assert "Install version 99.0 on the server" in command("status", "-d", "app", code=5)


def test_a_statement_keeps_its_meaning_in_plain_ascii(resting):
    for text in (NAME, CONTROLS, "é'", 'E"', "😀\\u0041"):
        statement = script.in_plain_ascii(resting.value(f"SELECT format('SELECT %1$L AS %1$I', {quote(text)}::text)"))
        with resting.connect() as session:
            cursor = session.execute(statement)
            assert (cursor.fetchone()[0], cursor.description[0].name) == (text, text)
        assert statement.isascii() and statement.isprintable()


def test_the_jobs_of_pg_cron_are_listed_for_the_database_in_which_they_run(command, make_server):
    pg = make_server(outbox_relay__databases="none").start()
    if not pg.offers("pg_cron"):
        pytest.skip("pg_cron is not installed")
    pg.stop()
    pg.set(shared_preload_libraries="outbox_relay,pg_cron", cron__database_name="jobs")
    command.use(pg.start())
    add_database(pg, "app", "1.6")
    add_database(pg, "jobs", "1.6", """
        CREATE EXTENSION pg_cron;
        SELECT cron.schedule('0 0 30 2 *', 'CALL outbox.drain(''a'')');
        SELECT cron.schedule_in_database('nightly', '0 0 30 2 *', 'SELECT outbox.redrive_inbox(''a'')', 'app');
        SELECT cron.schedule_in_database('current', '0 0 30 2 *', 'SELECT outbox.resend(''inbox'', ''a'')', 'app')""")
    app, jobs, *_ = command.json("upgrade", "--check", "--all", code=7)
    assert listed(app, "cron jobs") == [
        ('job 2 "nightly"', "replace outbox.redrive_inbox() with outbox.resend('inbox', name, event_id)")]
    assert [name for name, _ in listed(jobs, "cron jobs")] == ["job 1"]
    pg.execute("ALTER DATABASE jobs ALLOW_CONNECTIONS false")
    assert 'database "jobs" cannot be read' in command("upgrade", "--check", "-d", "app", code=7)


@pytest.mark.long
def test_the_list_is_the_same_before_and_after_the_restart(command, make_server):
    pg = make_server()
    current, pg.bin = pg.bin, releases.programs("1.6")
    command.use(pg.start()).execute("""
        CREATE EXTENSION outbox_relay; CREATE ROLE support; GRANT EXECUTE ON FUNCTION outbox.redrive_webhook TO support;
        SELECT outbox.create_relay('search', '{"consumer": "support"}');
        CREATE FUNCTION hold() RETURNS void LANGUAGE sql AS $$ SELECT outbox.pause('search') $$""")
    before = command("upgrade", "--check", code=7)
    assert all(name in before for name in ("public.hold()", "TO support;", 'relay "search"'))
    assert "up to date" in command("upgrade")
    pg.bin = current
    pg.restart()
    assert command("upgrade", "--check", code=7) == before
    run_script(pg, before)
    assert releases.installed(pg) == CURRENT
