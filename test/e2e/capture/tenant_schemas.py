"""A schema per tenant, cloned from a template whose tables are tracked."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import roles, virtualenvs
from harness.pages import blocks, section
from harness.waiting import wait_blocked

TABLES = """
    CREATE SCHEMA IF NOT EXISTS {0};
    CREATE TABLE {0}.plan (name text);
    CREATE TABLE {0}.account (id int PRIMARY KEY);
    CREATE TABLE {0}.issue (id int PRIMARY KEY);
    CREATE TABLE {0}.tag (issue_id int, name text, PRIMARY KEY (issue_id, name));
"""
RULES = """
    INSERT INTO template.plan VALUES ('of the template');
    SELECT outbox.track('template.account', '{"enrich": {"plan": "SELECT name FROM plan"}, "serialize": "commit"}'),
           outbox.track('template.issue', '{"lists": {"tags": {"table": "tag", "key": "issue_id", "value": "name"}}}')
"""
PRINT_CLONE_FUNCTION = """
from django.conf import settings
settings.configure()
from django_tenants.clone import CLONE_SCHEMA_FUNCTION
print(CLONE_SCHEMA_FUNCTION.format(db_user="postgres"))
"""


@pytest.fixture
def pg(make_server):
    server = make_server(installed=True, outbox_relay__databases="none").start()
    server.execute(TABLES.format("template") + RULES)
    return server


def warnings(pg, sql):
    return roles.warnings(pg, "postgres", sql)


def follow_recipe(pg):
    ((_, recipe),) = blocks(section("how-to/capture.md", "## Give each tenant's schema its rules"))
    assert warnings(pg, recipe) == []


def assert_own_data(pg):
    pg.execute("""DELETE FROM acme.plan; INSERT INTO acme.plan VALUES ('of acme');
                  INSERT INTO acme.account VALUES (1); INSERT INTO acme.issue VALUES (1)""")
    pg.execute("INSERT INTO acme.tag VALUES (1, 'bug')")
    assert pg.execute("SELECT payload -> 'data' FROM outbox.event ORDER BY id") == [
        ({"id": 1, "plan": "of acme"},), ({"id": 1, "tags": []},), ({"id": 1, "tags": ["bug"]},)]


def copy_triggers(pg):
    triggers = pg.value("SELECT string_agg(pg_get_triggerdef(oid), ';' ORDER BY tgname) FROM pg_trigger"
                        " WHERE tgrelid::regclass::text LIKE 'template.%'")
    return warnings(pg, TABLES.format("acme") + triggers.replace(" template.", " acme."))


def template_dump(pg):
    pg.run_client("pg_dump", "--schema=template", "--schema-only", "--file", pg.directory / "dump.sql")
    return re.sub(r"^\\.*", "", (pg.directory / "dump.sql").read_text(), flags=re.MULTILINE)


def load_renamed_dump(pg):
    return warnings(pg, re.sub(r"\btemplate(?=[.; ])", "acme", template_dump(pg)))


def rename_and_load_dump(pg):
    return warnings(pg, "ALTER SCHEMA template RENAME TO acme;" + template_dump(pg))


@pytest.mark.core("copy_triggers")
@pytest.mark.parametrize("clone", [copy_triggers, load_renamed_dump, rename_and_load_dump])
def test_a_cloned_rule_reads_its_own_schema(pg, clone):
    pg.execute("""CREATE SCHEMA shared; CREATE FUNCTION template.lowest() RETURNS int IMMUTABLE RETURN 0;
                  SELECT outbox.alter_rule('template.issue',
                                           '{"search_path": "shared, template", "condition": "id > lowest()"}')""")
    if clone is copy_triggers:
        pg.execute("CREATE SCHEMA acme; CREATE FUNCTION acme.lowest() RETURNS int IMMUTABLE RETURN 0")
    assert clone(pg) == []
    pg.execute("CREATE OR REPLACE FUNCTION template.lowest() RETURNS int IMMUTABLE RETURN 100")
    assert_own_data(pg)
    with pytest.raises(psycopg.errors.DependentObjectsStillExist):
        pg.execute("ALTER TABLE acme.plan DROP name")
    pg.execute("""ALTER TABLE acme.account ADD updated_at timestamptz DEFAULT now();
                  SET LOCAL session_replication_role = replica; INSERT INTO acme.account VALUES (2)""")
    pg.execute("SELECT outbox.reconcile('acme.account', since => now() - interval '1 hour'); DROP SCHEMA template CASCADE")
    assert pg.value("SELECT payload -> 'data' ->> 'plan' FROM outbox.event WHERE entity_id = '2'") == "of acme"


def test_set_schema_changes_nothing(pg):
    pg.execute("CREATE SCHEMA acme; CREATE TABLE acme.plan AS SELECT 'of acme' AS name; CREATE TABLE acme.tag (LIKE template.tag)")
    assert warnings(pg, "ALTER TABLE template.account SET SCHEMA acme; ALTER TABLE template.issue SET SCHEMA acme") == []
    pg.execute("INSERT INTO acme.account VALUES (1); INSERT INTO acme.issue VALUES (1); INSERT INTO template.tag VALUES (1, 'bug')")
    assert pg.execute("SELECT payload -> 'data' FROM outbox.event ORDER BY id") == [
        ({"id": 1, "plan": "of the template"},), ({"id": 1, "tags": ["bug"]},)]


@pytest.mark.parametrize("first, second", [("account", "other"), ("other", "account")])
def test_the_rename_of_a_schema_deadlocks_no_writer(pg, first, second):
    pg.execute("""CREATE TABLE template.other (id int PRIMARY KEY);
                  SELECT outbox.track('template.other', '{"enrich": {"plan": "SELECT name FROM plan"}}')""")
    with pg.connect(autocommit=False) as writer, pg.connect() as migration, ThreadPoolExecutor() as pool:
        writer.execute(f"INSERT INTO template.{first} VALUES (50)")
        renamed = pool.submit(migration.execute, "ALTER SCHEMA template RENAME TO acme")
        wait_blocked(pg, migration.info.backend_pid)
        writer.execute(f"INSERT INTO template.{second} VALUES (50)")
        writer.commit()
        renamed.result()


def test_a_schema_whose_name_is_in_the_sql_is_not_renamed(pg):
    pg.execute("""SELECT outbox.alter_rule('template.account', '{"enrich": {"plan": "SELECT name FROM template.plan"}}')""")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist):
        pg.execute("ALTER SCHEMA template RENAME TO acme")


@pytest.mark.parametrize("rule, cause", [
    ('{"exclude": ["gone"]}', "gone"), ('{"enrich": {"a": "SELECT 1 FROM gone"}}', "gone"), ("no JSON", "json"),
    ('{"lists": {"tags": {"table": "tag", "key": "issue_id", "value": "name"}}}', "has no capture trigger")])
def test_a_trigger_that_cannot_work_gets_a_warning_unless_it_is_restored(pg, rule, cause):
    pg.execute(TABLES.format("acme"))
    create = f"""CREATE OR REPLACE TRIGGER "!outbox_capture" AFTER INSERT OR UPDATE OR DELETE ON acme.issue
                     FOR EACH ROW EXECUTE FUNCTION outbox.capture('{rule}')"""
    (warning,) = warnings(pg, create)
    assert "on table acme.issue does not work" in warning and cause in warning
    assert warnings(pg, f"SET check_function_bodies = off; {create}") == []


def test_a_clone_without_triggers_gets_its_rules_from_the_recipe(pg):
    pg.execute(TABLES.format("acme"))
    follow_recipe(pg)
    assert_own_data(pg)


@pytest.mark.long
def test_a_clone_of_django_tenants_gets_its_rules_from_the_recipe(pg):
    python = virtualenvs.python_with(["django-tenants==4.0.0", "psycopg[binary]==3.3.11"])
    pg.execute(subprocess.check_output([python, "-c", PRINT_CLONE_FUNCTION], text=True))
    pg.execute("SELECT public.clone_schema('template', 'acme', 'DATA')")
    follow_recipe(pg)
    assert_own_data(pg)
