"""The time of everyday calls through SQL, the command line and Python, at a usual size and at ten times that.

The last release runs the usual size too, except for what it cannot do.
"""

import json
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from harness import build, releases, sql_edition, virtualenvs
from harness.postgres import Postgres
from harness.waiting import wait_until

TABLES, WEBHOOKS, BACKLOG, MIGRATIONS = 18, 100, 10_000, 400        # the usual size
PACKAGES = ["django==4.2.30", "psycopg[binary]==3.3.11", "pyyaml==6.0.3"]
COLUMNS = "id int PRIMARY KEY, workspace_id text, deleted_at timestamptz, " + ", ".join(f"c{number} text" for number in range(17))
RULE = '{"ignore": ["c1"], "exclude": ["c2"]}'
EMIT = "SELECT count(outbox.emit('t.e', to_jsonb(repeat('x', 450)), 'thing', i::text)) FROM generate_series(1, {}) AS i"
CONSUMER = """SELECT outbox.create_relay('c', '{"consumer": "postgres"}')"""
PYTHON_CONSUMER = """
import sys, time
from outbox_relay.consumer import Consumer
times = []
def handle(event, connection):
    connection.execute("INSERT INTO activity VALUES (%s, %s)", (event.event_id, event.event_type))
    times.append(time.monotonic())
    if len(times) == int(sys.argv[1]):
        consumer.stop()
consumer = Consumer("", "c", handle)
consumer.run()
print((times[-1] - times[0]) / len(times))"""
DJANGO = """
import sys, time, django
from django.conf import settings
settings.configure(INSTALLED_APPS=["outbox_relay.django", *sys.argv[2:]],
                   DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "app"}})
django.setup()
from django.core.management import call_command
began = time.monotonic()
call_command(sys.argv[1], verbosity=0)
print(time.monotonic() - began)"""
MIGRATION = """
from django.db import migrations, models
from outbox_relay.django.operations import InstallSqlEdition, Track
FIELDS = [("id", models.AutoField(primary_key=True)), *((f"c{{n}}", models.TextField()) for n in range(19))]
class Migration(migrations.Migration):
    dependencies = {}
    operations = [{}]"""


@dataclass
class Side:
    pg: Postgres
    version: str
    scale: int
    seconds: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    @contextmanager
    def timing(self, name: str, calls: int = 1) -> Iterator[None]:
        began = time.monotonic()
        yield
        self.seconds[name].append((time.monotonic() - began) / calls)

    def time_sql(self, name: str, *statements: str, calls: int = 1) -> None:
        """In a session that has run them before."""
        with self.pg.connect("app") as session:
            for repeats in 2, 10:
                with self.timing(name if repeats > 3 else "", calls * repeats):
                    for statement in statements * repeats:
                        session.execute(statement)

    def execute(self, sql: str) -> None:
        self.pg.execute(sql, dbname="app")

    def python(self, *arguments: object, directory: Path = Path()) -> str:
        top = build.SOURCE if self.version == releases.CURRENT else releases.source(self.version)
        variables = self.pg.client_variables("app", "postgres") | {
            "PYTHONPATH": f"{top}/python/src:{directory.absolute()}", "PYTHONPYCACHEPREFIX": str(self.pg.directory / "bytecode")}
        command = [virtualenvs.python_with(PACKAGES), *map(str, arguments)]
        result = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def time_command(self, *arguments: object) -> None:
        with self.timing("`outbox-relay " + " ".join(word for word in arguments if isinstance(word, str)) + "`"):
            self.python("-m", "outbox_relay.cli", *arguments)

    def track_tables(self, name: str) -> None:
        tables = [f"t{number}" for number in range(TABLES * self.scale)]
        self.execute(";".join(f"CREATE TABLE {table} ({COLUMNS})" for table in tables))
        with self.pg.connect("app") as session:
            with self.timing(f"`track()`{name}", len(tables)):
                for table in tables:
                    session.execute("SELECT outbox.track(%s, %s)", (table, RULE))
            with self.timing(f"Add a column to a tracked table{name}", TABLES):
                for table in tables[:TABLES]:
                    session.execute(f"ALTER TABLE {table} ADD more text")


def install(side: Side) -> None:
    side.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');" + CONSUMER)


def operation(side: Side) -> None:
    install(side)
    side.track_tables("")
    with side.pg.connect("app") as session, side.timing("`create_webhook()`", WEBHOOKS * side.scale):
        for number in range(WEBHOOKS * side.scale):
            session.execute("SELECT outbox.create_webhook(%s, 'https://example.com/', %s)",
                            (f"w{number}", json.dumps({"workspace_id": str(number), "event_types": ["t1.*", "t2.created"]})))
    wait_until(lambda: not side.pg.execute("TABLE outbox.webhook_change LIMIT 1", dbname="app"))
    for call in "health()", "metrics()":
        side.time_sql(f"`{call}`", f"SELECT outbox.{call}")
        for _ in range(5):
            with side.pg.connect("app") as session, side.timing(f"`{call}` in a new session"):
                session.execute(f"SELECT outbox.{call}")
    side.time_command("status")
    file = side.pg.directory / "config.yaml"
    file.write_text(side.python("-m", "outbox_relay.cli", "config", "export"), encoding="utf-8")
    side.time_command("config", "apply", file)


def dump(side: Side) -> None:
    if side.version != releases.CURRENT:
        return
    install(side)
    side.execute(EMIT.format(BACKLOG * side.scale))
    file = side.pg.directory / "dump.sql"
    with side.timing("Dump the undelivered events"):
        side.pg.run_client("pg_dump", "-f", file, dbname="app")
    side.pg.execute("CREATE DATABASE restored")
    side.pg.psql("-f", file, dbname="restored")
    with side.timing("Resume after their restore"):
        side.pg.execute("SELECT outbox.resume_destination('relay', 'c')", dbname="restored")
    side.pg.execute("DROP DATABASE restored WITH (FORCE)")


def consuming(side: Side) -> None:
    install(side)
    side.time_sql("`receive()` of no event", *["SELECT FROM outbox.receive('c')"] * 50, calls=50)
    side.execute(EMIT.format(BACKLOG * side.scale) + "; CREATE TABLE activity (event_id uuid, event_type text)")
    one = "SELECT outbox.ack_events('c', ARRAY(SELECT event_id FROM outbox.receive('c', 1)))"
    side.time_sql("`receive()` and `ack_events()` of one event", *[one] * 50, calls=50)
    side.seconds["The Python consumer, per event with an INSERT"].append(float(side.python("-c", PYTHON_CONSUMER, BACKLOG // 2)))


def large_values(side: Side) -> None:
    install(side)
    side.execute(f"""CREATE TABLE document AS SELECT jsonb_agg(repeat(md5(i::text), 2)) AS body
                       FROM generate_series(1, {1000 * side.scale}) AS i;
                     CREATE TABLE vectors (id serial PRIMARY KEY, value float4[]);
                     ALTER TABLE vectors ALTER value SET STORAGE EXTERNAL;
                     INSERT INTO vectors (value) SELECT array_agg(random()) FROM generate_series(1, {1536 * side.scale});
                     SELECT outbox.track('vectors')""")
    side.time_sql("`schedule()` of 66 kB", "SELECT outbox.schedule('k', now() + '1 day', 't.e', body) FROM document")
    side.time_sql("Insert an array of 1,536 floats", "INSERT INTO vectors (value) SELECT value FROM vectors LIMIT 1")


def edition(side: Side) -> None:
    side.execute(sql_edition.SCRIPT if side.version == releases.CURRENT else sql_edition.released_script(side.version))
    side.track_tables(", SQL edition")
    side.execute(EMIT.format(BACKLOG * side.scale))
    side.time_sql("`health()`, SQL edition", "SELECT outbox.health()")


def write_apps(directory: Path, apps: list[str], operations: list[str]) -> None:
    """Each app depends on the one before it, and has a migration for each operation."""
    last: list[tuple[str, str]] = []
    for app in apps:
        (directory / app / "migrations").mkdir(parents=True, exist_ok=True)
        (directory / app / "migrations/__init__.py").touch()
        for number, each in enumerate(operations if last else ["InstallSqlEdition()", *operations]):
            (directory / app / f"migrations/m{number}.py").write_text(MIGRATION.format(last, each), encoding="utf-8")
            last = [(app, f"m{number}")]


def django(side: Side) -> None:
    tables = [f"migrations.CreateModel('T{number}', FIELDS), Track('T{number}')" for number in range(TABLES // 2)]
    changes = [f"Track('T{number % 9}')" if number % 5 == 0 else
               f"migrations.AddField('T{number % 9}', 'f{number}', models.TextField())" for number in range(MIGRATIONS // 2 - 9)]
    for name, command, operations in [(f"Django's system check of {MIGRATIONS} migrations", "check", tables + changes),
                                      (f"`migrate` of {TABLES} rules, SQL edition", "migrate", tables)]:
        apps = [f"{command}{number}" for number in range(2 * side.scale)]
        write_apps(side.pg.directory, apps, operations)
        for _ in range(2 if command == "check" else 1):     # the first compiles the migrations
            seconds = side.python("-c", DJANGO, command, *apps, directory=side.pg.directory).split()[-1]
        side.seconds[name].append(float(seconds))


SCENARIOS: list[Callable[[Side], None]] = [operation, dump, consuming, large_values, edition, django]


def figure(milliseconds: float) -> str:
    return f"{milliseconds:,.0f}" if milliseconds >= 10 else f"{milliseconds:.2f}"


def measure(sides: list[Side], scenario: Callable[[Side], None], rounds: int) -> None:
    for side in sides * rounds:
        side.pg.execute("CREATE DATABASE app")
        scenario(side)
        side.pg.execute("DROP DATABASE app WITH (FORCE)")
    for name in filter(None, sides[1].seconds):
        old, new, large = (1000 * median(side.seconds.get(name, [0])) for side in sides)
        released = f"{figure(old)} | {new / old:.2f}" if old else "|"
        print(f"| {name} | {figure(new)} | {released} | {figure(large)} | {large / new:.1f} |", flush=True)
    for side in sides:
        side.seconds.clear()


def run(pg: Postgres, rounds: int) -> None:
    release = releases.LATEST
    old = Postgres(pg.directory / "release", releases.programs(release) / "pg_config", pg.settings)
    try:
        sides = [Side(old.create().start(), release, 1), Side(pg, releases.CURRENT, 1), Side(pg, releases.CURRENT, 10)]
        print(f"Milliseconds, medians of {rounds} alternating rounds\n")
        print(f"| Call | Time | In {release} | Ratio | At ten times the size | Ratio |\n|---|{'---:|' * 5}")
        for scenario in SCENARIOS:
            measure(sides, scenario, rounds)
        print()
    finally:
        old.remove()
