"""The real Liquibase, Flyway, Alembic, Rails, goose and Supabase CLI install the SQL edition with the manual's recipes.

They run with their default settings, as `ann`, the ordinary owner of a database on a stock server.
Each project begins with a migration that creates `issues`.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from harness import build, node, processes, sql_edition, virtualenvs
from harness.kafka_cluster import QUICK_START, maven_libraries
from harness.pages import blocks, section
from harness.rails import ruby_with_rails

pytestmark = pytest.mark.long

PAGE = "how-to/frameworks.md"
PROGRAMS = build.SOURCE / "test/recipes"
SQLALCHEMY = ["SQLAlchemy==2.1.9", "psycopg[binary]==3.2.12"]
CREATE_TABLE = "CREATE TABLE issues (id int PRIMARY KEY, title text, secret text);"
TRACK = """SELECT outbox.track('issues', '{"exclude": ["secret"]}');"""


class Project:
    """A subclass has begin(), install(), add(sql) for a further migration, migrate(), dump(), and load(dump)."""

    def __init__(self, pg, directory: Path):
        self.pg, self.directory, self.dbname, self.migrations = pg, directory, "shop", 0
        self.begin()
        self.add(CREATE_TABLE)

    def recipe(self) -> str:
        return blocks(section(PAGE, f"## {type(self).__name__}"))[0][1]

    def next_number(self) -> int:
        self.migrations += 1
        return self.migrations

    def write(self, name: str, text: str):
        (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_text(text, encoding="utf-8")

    def run(self, *command, **variables) -> str:
        environment = processes.environment(PATH=f"{self.pg.bin}:{os.environ['PATH']}", **variables,
                                            **self.pg.client_variables(self.dbname, "ann"))
        done = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(done.stderr[:2000] + done.stdout[:2000])       # some tools go on to print the whole script
        return done.stdout

    def query(self, sql: str) -> list:
        with self.pg.connect(self.dbname, "ann") as session:
            cursor = session.execute(sql)
            return cursor.fetchall() if cursor.description else []


class JavaProject(Project):
    def java(self, name: str, *arguments, **variables) -> str:
        libraries = maven_libraries(f"{name}-{self.version}", PROGRAMS / f"{name}.xml", **{name: self.version})
        return self.run("java", *QUICK_START, "-cp", f"{libraries}/*:/usr/share/java/postgresql.jar:.", *arguments, **variables)

    def url(self) -> str:
        return f"jdbc:postgresql://127.0.0.1:{self.pg.port}/{self.dbname}?user=ann"

    def dump(self) -> str:
        """Without the tool's own tables, and without the commands that only psql understands."""
        return re.sub(r"(?m)^\\(un)?restrict .*", "", self.run("pg_dump", "--schema-only", "-T", self.history))


class Liquibase(JavaProject):
    version, history = "4.33.0", "databasechangelog*"

    def begin(self):
        self.changelog = "databaseChangeLog:\n"

    def command(self, *arguments):
        self.java("liquibase", "liquibase.integration.commandline.LiquibaseCommandLine", f"--url={self.url()}", *arguments,
                  LIQUIBASE_ANALYTICS_ENABLED="false", LIQUIBASE_SHOW_BANNER="false")

    def include(self, suffix, text):
        name = f"{self.next_number()}.{suffix}"
        self.write(name, text)
        self.changelog += f"  - include: {{file: {name}}}\n"

    def add(self, sql, attributes=""):
        self.include("sql", f"--liquibase formatted sql\n\n--changeset shop:1 {attributes}\n{sql}\n")

    def install(self):
        self.write("outbox.sql", sql_edition.SCRIPT)
        self.include("yaml", self.recipe())

    def migrate(self):
        self.write("changelog.yaml", self.changelog)
        self.command("update", "--changelog-file=changelog.yaml")

    def load(self, dump):
        self.begin()
        self.add(dump, "splitStatements:false")
        self.migrate()


class PastedIntoLiquibase(Liquibase):
    """Liquibase strips the comments from a formatted SQL changelog, also those inside a string."""

    def install(self):
        self.add(sql_edition.SCRIPT, "splitStatements:false")
        self.add(TRACK)


class Flyway(JavaProject):
    version, history = "13.13.0", "flyway_schema_history"

    def begin(self):
        shutil.rmtree(self.directory / "db", ignore_errors=True)

    def add(self, sql):
        self.write(f"db/migration/V{self.next_number()}__step.sql", sql)

    def install(self):
        self.add(sql_edition.SCRIPT)
        self.add(self.recipe())

    def migrate(self):
        self.java("flyway", PROGRAMS / "Migrate.java", self.url(), REDGATE_DISABLE_TELEMETRY="true")

    def load(self, dump):
        self.begin()
        self.add(dump)
        self.migrate()


class Alembic(Project):
    version = "1.20.1"

    def begin(self):
        self.command("init", "migrations")
        settings = (self.directory / "alembic.ini").read_text(encoding="utf-8")
        self.write("alembic.ini", settings.replace("driver://user:pass@localhost/dbname", "postgresql://"))

    def command(self, *arguments):
        python = virtualenvs.python_with([f"alembic=={self.version}", *SQLALCHEMY])
        return self.run(python.with_name("alembic"), *arguments)

    def revise(self, code):
        number = self.next_number()
        previous = f"r{number - 1}" if number > 1 else None
        self.write(f"migrations/versions/r{number}.py",
                   f"from alembic import op\nrevision, down_revision = 'r{number}', {previous!r}\n{code}")

    def add(self, sql):
        self.revise(f"def upgrade():\n    op.execute({sql!r})\n")

    def install(self):
        self.write("migrations/versions/outbox.sql", sql_edition.SCRIPT)
        self.revise(self.recipe())

    def migrate(self):
        self.command("upgrade", "head")

    def dump(self):
        return self.command("upgrade", "head", "--sql")

    def load(self, dump):
        self.write("schema.sql", dump)
        self.run("psql", "-X", "-v", "ON_ERROR_STOP=1", "-f", "schema.sql")


class Rails(Project):
    @property
    def version(self):
        return self.command("runner", "print Rails.version")

    def begin(self):
        shutil.copytree(PROGRAMS / "rails", self.directory, dirs_exist_ok=True)
        self.write("config/recipe.rb", re.search(r"Set `(config\..*?)`", section(PAGE, "## Rails"))[1])

    def command(self, *arguments):
        return self.run(*ruby_with_rails(), "bin/rails", *arguments, DATABASE_URL=f"postgresql:///{self.dbname}")

    def add(self, sql):
        number = self.next_number()
        self.write(f"db/migrate/{number}_step{number}.rb",
                   f"class Step{number} < ActiveRecord::Migration[7.1]\n  def up = execute(%q({sql}))\nend\n")

    def install(self):
        self.write("db/outbox.sql", sql_edition.SCRIPT)
        self.write(f"db/migrate/{self.next_number()}_track_issues.rb", self.recipe())

    def migrate(self):
        self.command("db:migrate")

    def dump(self):
        self.command("db:schema:dump")
        return (self.directory / "db/structure.sql").read_text(encoding="utf-8")

    def load(self, dump):
        self.write("db/structure.sql", dump)
        self.command("db:schema:load")


class PlainSqlProject(Project):
    """A tool that has no dump of its own. The dump includes its history, so only later migrations run in the copy."""

    def begin(self):
        pass

    def dump(self):
        return self.run("pg_dump", "--exclude-table-data=issues", "--exclude-table-data=outbox.sql_edition_*")

    def load(self, dump):
        self.write("schema.sql", dump)
        self.run("psql", "-X", "-v", "ON_ERROR_STOP=1", "-f", "schema.sql")


class Goose(PlainSqlProject):
    version = "v3.30.2"
    other_drivers = "no_clickhouse,no_libsql,no_mssql,no_mysql,no_sqlite3,no_vertica,no_ydb"

    def add(self, sql):
        self.write(f"migrations/{self.next_number():05}_step.sql", f"-- +goose Up\n{sql}\n")

    def install(self):
        (_, wrap), (_, track), *_ = blocks(section(PAGE, "## sqlc and goose"))
        self.write("outbox.sql", sql_edition.SCRIPT)
        self.run("sh", "-ec", wrap)
        self.next_number()
        self.write(f"migrations/{self.next_number():05}_track.sql", track)

    def migrate(self):
        goose = virtualenvs.go_program("github.com/pressly/goose/v3/cmd/goose", self.version, self.other_drivers)
        self.run(goose, "-dir", "migrations", "postgres", self.pg.dsn(self.dbname, "ann"), "up")


class Supabase(PlainSqlProject):
    version = "3.1.0"

    def command(self, script):
        programs = Path(node.environment(node.SUPABASE)["NODE_PATH"], ".bin")
        self.run("sh", "-ec", f"PATH={programs}:$PATH; {script}", HOME=str(self.directory), DO_NOT_TRACK="1",
                 SUPABASE_NO_UPDATE_NOTIFIER="1", PGSSLMODE="disable")

    def add(self, sql):
        self.write(f"supabase/migrations/{self.next_number():05}_step.sql", sql)

    def install(self):
        (_, create), (_, track) = blocks(section(PAGE, "## Supabase"))
        self.write("outbox.sql", sql_edition.SCRIPT)
        self.command(create)
        (created,) = self.directory.glob("supabase/migrations/*_install_outbox.sql")
        created.rename(created.with_name(f"{self.next_number():05}_install_outbox.sql"))      # its name has the time
        self.add(track)

    def migrate(self):
        self.command(f"supabase db push --yes --db-url postgres://ann@127.0.0.1:{self.pg.port}/{self.dbname}")


@pytest.fixture
def pg(make_server):
    pg = sql_edition.stock_server(make_server)
    pg.psql("-c", "CREATE ROLE ann LOGIN", "-c", "CREATE DATABASE shop OWNER ann", "-c", "CREATE DATABASE loaded OWNER ann")
    return pg


def events(project) -> list:
    return project.query("SELECT event_type, payload FROM outbox.event ORDER BY id")


def event(verb, data, **previous) -> tuple:
    return f"issues.{verb}", {"data": data, "previous_attributes": previous}


@pytest.mark.parametrize("tool", [Liquibase, PastedIntoLiquibase, Flyway, Alembic, Rails, Goose, Supabase])
def test_a_column_stays_hidden_through_migrations_and_a_load_of_the_schema(pg, tmp_path, note, tool):
    project = tool(pg, tmp_path)
    project.install()
    project.add("ALTER TABLE issues ADD priority int; ALTER TABLE issues RENAME secret TO remark;")
    project.migrate()
    project.query("INSERT INTO issues VALUES (1, 'Login fails', 'hidden', 2)")
    before = events(project)
    assert before == [event("created", {"id": 1, "title": "Login fails", "priority": 2})]

    dump = project.dump()
    project.dbname = "loaded"
    project.load(dump)
    project.add("ALTER TABLE issues RENAME remark TO memo;")
    project.add("ALTER TABLE issues ADD remark text, ADD secret text, ADD state text;")
    project.migrate()
    project.query("INSERT INTO issues VALUES (2, 'Slow search', 'hidden', 3, 'new', 'new', 'open')")
    project.query("UPDATE issues SET memo = 'still hidden', state = 'done'")
    row = {"id": 2, "title": "Slow search", "priority": 3}
    if tool is Alembic:
        row["remark"] = "new"       # its dump replays the migrations, so this table was never written while it hid that name
    assert events(project) == [event("created", row | {"state": "open"}), event("updated", row | {"state": "done"}, state="open")]
    note(f"{project.version}: " + ", ".join(f"{kind} {payload['data']}" for kind, payload in before + events(project)))


def test_an_event_names_the_user_of_supabase_s_api(pg, tmp_path):
    project = Supabase(pg, tmp_path)
    project.install()
    project.migrate()
    project.query("""SET LOCAL request.jwt.claims = '{"sub": "7", "email": "a@b.c"}'; INSERT INTO issues VALUES (1)""")
    assert project.query("SELECT initiator_id FROM outbox.event") == [("7",)]


def test_rails_refuses_to_install_while_its_schema_would_omit_the_triggers(pg, tmp_path):
    project = Rails(pg, tmp_path)
    project.write("config/recipe.rb", "")
    project.install()
    with pytest.raises(RuntimeError, match="Set config.active_record.schema_format = :sql"):
        project.migrate()
    assert project.query("SELECT to_regnamespace('outbox')") == [(None,)]


def test_liquibase_names_the_cure_if_it_splits_the_script(pg, tmp_path):
    project = Liquibase(pg, tmp_path)
    project.add(sql_edition.SCRIPT)
    with pytest.raises(RuntimeError, match="set splitStatements:false"):
        project.migrate()
    assert project.query("SELECT to_regnamespace('outbox')") == [(None,)]
