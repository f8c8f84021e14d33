"""Each purpose of outbox.grant_access() is enough for its job, and no more. The console's tests log in with `operator`."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from psycopg import errors

from harness.pages import blocks, examples, run_sql, section
from harness.receiver import create_webhook, wait_webhook
from harness.releases import install_catalog, update
from harness.roles import run
from harness.waiting import wait_until

PAGE = "reference/security.md"
PURPOSES = re.findall(r"^\| `(\w+)` \|", section(PAGE, "## Purposes"), re.MULTILINE)

FOR_SUPERUSERS = {"create_relay", "alter_relay", "drop_relay", "force_drop_relay", "export_config", "apply_config", "archive_to",
                  "capture_replicated", "grant_access"}
USE_THE_BROKERS_CREDENTIALS = {"create_inbox", "alter_inbox", "drop_inbox", "declare_queue"}

OBJECTS = """(SELECT proname::text, proacl, obj_description(oid, 'pg_proc') NOT LIKE 'Internal. %%'
                FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
              UNION ALL
              SELECT relname::text, relacl, relkind = 'v' AND obj_description(oid, 'pg_class') NOT LIKE 'Internal. %%'
                FROM pg_class WHERE relnamespace = 'outbox'::regnamespace
              UNION ALL
              SELECT 'the schema', nspacl, false FROM pg_namespace WHERE nspname = 'outbox') AS o (name, acl, is_public)"""
READABLE = """SELECT oid::regclass::text FROM pg_class
               WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p', 'v') AND has_table_privilege(oid, 'SELECT')"""
# Each call, and the only purposes that may make it.
GUARDED = {
    "emit('t', '{}')": {"application"},
    "capture_off()": {"migration"},
    "reconcile('plain')": {"operator"},
    "create_webhook('other', 'http://127.0.0.1')": {"webhooks", "operator"},
    "rotate_webhook_secret('acme')": {"webhooks", "operator"},
    "resume_destination('webhook', 'acme')": {"webhooks", "operator"},
    "resume_restored()": {"operator"},
    "drop_webhook('acme')": {"webhooks"},
    "trace_entity('thing', '1')": {"operator"},
    "export_config(true)": set(),
    "create_relay('other')": set(),
    "grant_access('application', 'backup')": set(),
}


@pytest.fixture
def pg(brokerless):
    """Each purpose has a role of its name."""
    brokerless.execute("".join(f"CREATE ROLE {name} LOGIN; SELECT outbox.grant_access('{name}', '{name}');" for name in PURPOSES))
    return brokerless


def privileges(pg, role):
    """The role "-" is PUBLIC."""
    return set(pg.execute(f"SELECT name, privilege_type FROM {OBJECTS}, aclexplode(acl) WHERE grantee = %s::regrole", (role,)))


def call(pg, role, *calls):
    with pg.connect(user=role) as session:
        return [session.execute(f"SELECT * FROM outbox.{text}").fetchall() for text in calls]


@pytest.mark.core
def test_every_public_function_and_view_has_a_purpose_or_a_reason_to_have_none(pg):
    public = {name for name, in pg.execute(f"SELECT name FROM {OBJECTS} WHERE is_public IS NOT FALSE")}
    granted = {name for role in (*PURPOSES, "-") for name, _ in privileges(pg, role)}
    assert public - granted == FOR_SUPERUSERS | USE_THE_BROKERS_CREDENTIALS
    assert privileges(pg, "pg_monitor") - privileges(pg, "operator") == set()


def test_a_migration_sets_rules_an_application_emits_and_a_test_reads_the_events(pg):
    pg.execute("""CREATE SCHEMA AUTHORIZATION migration; SELECT outbox.create_relay('app', '{"consumer": "application"}')""")
    run(pg, "migration", """
        CREATE TABLE t (id int PRIMARY KEY);
        SELECT outbox.track_schema('migration'); SELECT outbox.untrack('t'); SELECT outbox.track('t');
        SELECT outbox.alter_rule('t', '{"prefix": "thing"}');
        CREATE TABLE own (id int PRIMARY KEY, event_type text, payload jsonb) PARTITION BY LIST (id);
        SELECT outbox.adopt('own');
        CREATE TABLE later PARTITION OF own DEFAULT;
        INSERT INTO t VALUES (1); INSERT INTO own VALUES (1, 'adopted', '{}')""")
    call(pg, "application", "emit('custom', '{}')", "schedule('kept', '3000-01-01', 't', '{}')",
         "schedule('cancelled', '3000-01-01', 't', '{}')", "unschedule('cancelled')")
    assert run(pg, "testing", "SELECT event_type FROM outbox.flush(), outbox.event ORDER BY id") == [
        ("thing.created",), ("adopted",), ("custom",)]
    assert run(pg, "testing", "SELECT key FROM outbox.scheduled") == [("kept",)]
    assert all(call(pg, "migration", "rules", """preview('t', 'INSERT', NULL, '{"id": 2}')""", "register_schema('custom', '{}')",
                    "event_schema('thing.created')", "asyncapi('app')", "capture_off()",
                    """backfill('t', '{"relay": "app"}')""", "jobs"))


def test_an_application_manages_a_webhook_and_an_operator_repairs_it(pg, receiver):
    acme = "'webhook', 'acme'"
    call(pg, "webhooks", f"create_webhook('acme', '{receiver.url}/old')", "rotate_webhook_secret('acme')",
         f"pause_destination({acme})", f"retry_now({acme})", f"discard_dead({acme}, older_than => '0')", "ascii_json('1')")
    event_id = pg.value("SELECT outbox.emit('t', '{}', 'thing', '1')")
    wait_webhook(pg, "acme", "backlog = 1")
    assert call(pg, "operator", f"skip_event({acme}, '{event_id}')") == [[(True,)]]
    wait_webhook(pg, "acme", "dead = 1")
    assert all(call(pg, "operator", "health()", "metrics()", "dead_letters", "trace_entity('thing', '1')", "reclaim()",
                    "events('outbox.webhooks')", "reset_stats()", f"""alter_webhook('acme', '{{"url": "{receiver.url}/new"}}')""",
                    f"resend({acme}, '{event_id}')", f"resume_destination({acme})"))
    assert all(call(pg, "operator", "reclaim('0', 'outbox.webhooks')", "reset_stats('outbox.webhooks')"))
    run(pg, "operator", f"CALL outbox.drain_destination({acme})")
    assert receiver.wait(1)[0].path == "/new"
    call(pg, "webhooks", "ping_webhook('acme')", "drop_webhook('acme')")
    assert run(pg, "webhooks", "TABLE outbox.webhooks") == []


@pytest.mark.core
def test_secrets_payloads_and_other_jobs_are_refused(pg, receiver):
    create_webhook(pg, receiver, "acme", headers={"X-Key": "a-secret"})
    pg.execute("""SELECT outbox.create_relay('default'), outbox.pause_destination('webhook', 'acme')""")
    pg.execute("""SELECT outbox.emit('t', '"a-payload"'), outbox.schedule('k', '3000-01-01', 't', '"a-payload"');
                  CREATE TABLE plain ()""")
    seen = {}
    for role in PURPOSES:
        with pg.connect(user=role) as session:
            seen[role] = str([session.execute(f"SELECT t::text FROM {name} AS t").fetchall()
                              for name, in session.execute(READABLE).fetchall()])
            for text in (text for text, allowed in GUARDED.items() if role not in allowed):
                with pytest.raises(errors.InsufficientPrivilege, match="for function " + text.split("(")[0]):
                    session.execute(f"SELECT outbox.{text}")
    assert {role for role in PURPOSES if "a-secret" in seen[role]} == {"backup"}
    assert {role for role in PURPOSES if "a-payload" in seen[role]} == {"testing", "operator", "backup"}
    assert "a-secret" not in str(call(pg, "operator", "alter_webhook('acme', '{}')"))
    assert {name for role in ("application", "migration") for name, kind in privileges(pg, role) if kind == "SELECT"} == {
        "rules", "jobs"}


def test_a_backup_restores_the_configuration_and_the_grants(pg, receiver):
    create_webhook(pg, receiver, "acme")
    pg.execute("CREATE DATABASE copy")
    run_sql(pg, pg.run_client("pg_dump", user="backup"), dbname="copy")
    for query in ("SELECT name, url, secret FROM outbox.webhook",
                  f"SELECT name, item::text FROM {OBJECTS}, unnest(acl) AS item ORDER BY 1, 2"):
        assert pg.execute(query, dbname="copy") == pg.execute(query) != []


def test_the_applications_role_dumps_and_loads_its_schema_with_the_manuals_template(start_installed):
    pg = start_installed(outbox_relay__databases="none")
    (_, recipe), = blocks(section("how-to/operations.md", "### Load a schema as the application's role"))
    run_sql(pg, recipe)
    for name in ("development", "test"):
        run(pg, "shop", f"CREATE DATABASE {name} TEMPLATE shop_template")
    source = {"dbname": "development", "user": "shop"}
    run_sql(pg, "CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')", **source)
    # These are the options of Rails for structure.sql.
    structure = pg.run_client("pg_dump", "--schema-only", "--no-privileges", "--no-owner", **source)
    run_sql(pg, structure + "INSERT INTO public.t VALUES (1)", dbname="test", user="shop")
    assert pg.execute("SELECT event_type FROM outbox.event", dbname="test") == [("t.created",)]
    with pytest.raises(RuntimeError, match="permission denied for table"):
        pg.run_client("pg_dump", **source)
    assert "outbox.capture(" in pg.run_client("pg_dump", "-N", "outbox", **source)


def test_a_caller_that_cannot_grant_everything_gets_an_error_and_grants_nothing(pg):
    pg.execute('''CREATE ROLE "New; Role"; GRANT EXECUTE ON FUNCTION outbox.grant_access TO testing''')
    grant = """grant_access('"New; Role"', 'testing')"""
    for missing in ("EXECUTE ON ROUTINE outbox.flush", "SELECT ON TABLE outbox.event", "SELECT ON TABLE outbox.scheduled",
                    "USAGE ON SCHEMA outbox"):
        with pytest.raises(errors.InsufficientPrivilege, match=f"permission denied to grant {missing}"):
            call(pg, "testing", grant)
        assert privileges(pg, '"New; Role"') == set()
        pg.execute(f"GRANT {missing} TO testing WITH GRANT OPTION")
    call(pg, "testing", grant)
    assert privileges(pg, '"New; Role"') == privileges(pg, "testing") - {("grant_access", "EXECUTE")}


def test_a_mistake_lists_the_purposes(pg):
    for arguments in ("'backup', 'admin'", "'backup', 'testing', NULL", "'backup', 'testing, operator'", "'backup', VARIADIC '{}'",
                      "'backup', VARIADIC NULL", "NULL, 'backup'", "'-', 'backup'"):
        with pytest.raises(errors.InvalidParameterValue, match=rf"The purposes are {', '.join(sorted(PURPOSES))}\."):
            pg.execute(f"SELECT outbox.grant_access({arguments})")


def test_a_call_can_be_repeated_concurrently_and_be_taken_back(pg):
    grant, take_back = examples(PAGE)
    run_sql(pg, grant)
    again = grant.splitlines()[-1]
    with ThreadPoolExecutor() as pool, pg.connect(autocommit=False) as first:
        first.execute(again)
        second = pool.submit(run, pg, "postgres", again)
        wait_until(lambda: pg.execute("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query = %s", (again,)))
    second.result()
    assert privileges(pg, "shop") == privileges(pg, "application") | privileges(pg, "migration")
    run_sql(pg, take_back)
    assert privileges(pg, "shop") == privileges(pg, "application")


def test_an_update_widens_no_grant_until_the_call(make_server):
    pg = make_server(outbox_relay__databases="none").start()
    install_catalog(pg, "1.4")
    pg.execute("CREATE ROLE oncall; GRANT USAGE ON SCHEMA outbox TO oncall;"
               " GRANT EXECUTE ON ALL ROUTINES IN SCHEMA outbox TO oncall")
    before = privileges(pg, "oncall")
    update(pg)
    kept = {(name, privilege) for name, privilege in before
            if privilege != "EXECUTE" or pg.execute("SELECT 1 FROM pg_proc WHERE proname = %s", (name,))}
    assert privileges(pg, "oncall") == kept
    pg.execute("SELECT outbox.grant_access('oncall', 'operator')")
    assert privileges(pg, "oncall") > kept | {("destination_status", "EXECUTE")}
