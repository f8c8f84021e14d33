"""A schema per tenant, cloned from a template whose tables are tracked."""

import subprocess

import pytest

from harness import roles, virtualenvs
from harness.pages import blocks, section

TABLES = """
    CREATE SCHEMA {0};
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


@pytest.mark.parametrize("renamed", [" template.", " ON template."], ids=["all tables", "only the trigger's table"])
@pytest.mark.parametrize("repair", ["recipe", "hint"])
@pytest.mark.core("recipe-all tables")
def test_copied_triggers_get_a_warning_and_can_be_repaired(pg, renamed, repair):
    triggers = pg.value("SELECT string_agg(pg_get_triggerdef(oid), ';' ORDER BY oid) FROM pg_trigger"
                        " WHERE tgrelid::regclass::text LIKE 'template.%'")
    assert warnings(pg, TABLES.format("acme") + triggers.replace(renamed, renamed.replace("template", "acme"))) == [
        f'rule of table acme.{table} reads the tables of schema "template"' for table in ("account", "issue")]
    if repair == "recipe":
        follow_recipe(pg)
    else:
        assert warnings(pg, """SELECT outbox.alter_rule(target, '{"search_path": null}') FROM outbox.rules
                                WHERE target::text LIKE 'acme.%'""") == []
    assert_own_data(pg)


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


@pytest.mark.long
def test_a_clone_of_django_tenants_gets_its_rules_from_the_recipe(pg):
    python = virtualenvs.python_with(["django-tenants==4.0.0", "psycopg[binary]==3.3.11"])
    pg.execute(subprocess.check_output([python, "-c", PRINT_CLONE_FUNCTION], text=True))
    pg.execute("SELECT public.clone_schema('template', 'acme', 'DATA')")
    follow_recipe(pg)
    assert_own_data(pg)
