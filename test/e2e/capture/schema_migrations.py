"""Migrations of tracked tables: by Django, on Plane's rules, and while other tables are locked."""

import django
import psycopg
import pytest
from django.conf import settings
from django.db import connection, migrations, models
from django.db.migrations.state import ProjectState

from harness import tracker

NEWEST = "SELECT event_type, entity_id, project_id, payload -> 'data' FROM outbox.event ORDER BY id DESC LIMIT 1"


@pytest.fixture
def pg(make_server):
    return tracker.install(make_server(installed=True, outbox_relay__databases="none").start())


def test_a_rule_follows_django_migrations(pg):
    pg.execute("CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app")
    settings.configure(USE_TZ=True, DATABASES={"default": {
        "ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": pg.port, "USER": "app", "NAME": "postgres"}})
    django.setup()
    state = ProjectState()

    def migrate(*operations):
        migration = migrations.Migration("step", "shop")
        migration.operations = operations
        with connection.schema_editor() as editor:
            migration.apply(state, editor)

    migrate(migrations.CreateModel("User", [
        ("id", models.AutoField(primary_key=True)), ("email", models.TextField()), ("password", models.TextField()),
        ("project_id", models.IntegerField()), ("deleted_at", models.DateTimeField(null=True))]))
    pg.execute("""SELECT outbox.track('shop_user', '{"entity": "user", "exclude": ["password"], "mask": {"email": "redact"},
                                                     "serialize": "commit", "enrich": {"twice": "$1.id * 2"}}')""")
    renames = {"id": "number", "email": "address", "password": "secret", "project_id": "team", "deleted_at": "removed_at"}
    migrate(migrations.RunSQL("INSERT INTO shop_user VALUES (1, 'a@example.com', 'hunter2', 7)"),
            *(migrations.RenameField("User", old, new) for old, new in renames.items()),
            migrations.AlterField("User", "number", models.BigAutoField(primary_key=True)),
            migrations.RenameModel("User", "Member"),
            migrations.RunSQL("UPDATE shop_member SET removed_at = '2024-01-01Z'"))
    assert pg.execute(NEWEST) == [("user.deleted", "1", "7", {
        "number": 1, "address": "[redacted]", "team": 7, "removed_at": "2024-01-01T00:00:00+00:00", "twice": 2})]
    migrate(*(migrations.RemoveField("Member", name) for name in ("address", "secret", "team", "removed_at")),
            migrations.AddField("Member", "name", models.TextField(default="")),
            migrations.RunSQL("UPDATE shop_member SET name = 'Ada'"))
    connection.close()
    assert pg.execute(NEWEST) == [("user.updated", "1", None, {"number": 1, "name": "Ada", "twice": 2})]
    assert pg.value("SELECT array_agg(event_type ORDER BY id) FROM outbox.event") == [
        "user.created", "user.deleted", "outbox.uncaptured", "user.updated"]


@pytest.mark.parametrize("queries", [False, True], ids=["lists", "queries"])
@pytest.mark.core("lists")
def test_planes_rules_follow_renames_in_an_open_session(make_server, queries):
    pg = tracker.install(make_server(installed=True, outbox_relay__databases="none").start(), queries)
    with pg.connect() as app:
        app.execute("INSERT INTO issues (name) VALUES ('one')")
        (who,) = app.execute("INSERT INTO issue_assignees (issue_id, assignee_id) SELECT id, id FROM issues"
                             " RETURNING assignee_id::text").fetchone()
        for table in ("issues", "issue_assignees", "issue_types"):
            pg.execute(f"ALTER TABLE {table} RENAME id TO key; ALTER TABLE {table} RENAME deleted_at TO removed_at")
        pg.execute("ALTER TABLE issue_assignees RENAME issue_id TO item; ALTER TABLE issue_assignees RENAME assignee_id TO who")
        for statement, name, assignees in [("UPDATE issues SET name = 'two'", "two", [who]),
                                           ("UPDATE issue_assignees SET removed_at = now()", "two", []),
                                           ("UPDATE issues SET name = 'three'", "three", [])]:
            app.execute(statement)
            data = pg.execute(NEWEST)[0][3]
            assert (data["name"], data["assignee_ids"]) == (name, assignees)
    for statement in ["ALTER TABLE issue_types DROP is_epic"] + ["ALTER TABLE issues DROP priority CASCADE"] * queries:
        with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="would break the rule"):
            pg.execute(statement)


def test_the_owner_of_planes_tables_widens_and_drops_columns_of_issues(pg):
    with pg.connect(user=tracker.OWNER) as owner:
        owner.execute("ALTER TABLE issues ALTER name TYPE varchar(500); ALTER TABLE issues DROP point")
        owner.execute("INSERT INTO issues (name) VALUES (repeat('n', 500))")
    data = pg.execute(NEWEST)[0][3]
    assert (len(data["name"]), "point" in data, data["label_ids"]) == (500, False, [])


def test_unrelated_ddl_does_not_wait_for_locked_tables(pg):
    with pg.connect(autocommit=False) as holder, pg.connect(options="-c lock_timeout=1s") as session:
        holder.execute("LOCK issue_labels, issue_types, outbox.capture_failure, outbox.event")
        session.execute("""
            CREATE SCHEMA s; CREATE TYPE s.mood AS ENUM ('sad'); CREATE TYPE s.pair AS (id int, b int);
            CREATE TABLE s.issue_types (id int PRIMARY KEY, is_epic int REFERENCES s.issue_types);
            ALTER TYPE s.mood RENAME VALUE 'sad' TO 'glad';
            ALTER TYPE s.pair RENAME ATTRIBUTE id TO a; ALTER TYPE s.pair DROP ATTRIBUTE b;
            ALTER TABLE s.issue_types RENAME is_epic TO parent;
            ALTER TABLE issues ADD extra int; ALTER TABLE issues RENAME extra TO more; ALTER TABLE issues DROP more;
            ALTER SCHEMA s RENAME TO t; DROP SCHEMA t CASCADE""")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            session.execute("ALTER TABLE issues RENAME type_id TO kind_id")
