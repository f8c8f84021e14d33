"""A database gets the same rules whether it runs Django's migrations one by one, all at once, or not at all."""

import json
import random
import re
from pathlib import Path

import pytest

from harness import seeds, sql_edition, virtualenvs
from harness.django_project import DjangoProject
from harness.processes import environment, run

TYPES = {"is_secret": "BooleanField", "deleted_at": "DateTimeField"}       # all other fields are text
NAMES = ["iban", "old_iban", "note", "reset_token", "workspace_id"]


def field(name):
    return f"models.{TYPES.get(name, 'TextField')}(null=True)"


class Project(DjangoProject):
    """The apps `billing` and `events`. A new database runs all of `billing` first, unless a dependency says otherwise."""

    def __init__(self, pg, python, packages, with_extension):
        variables = {"TEST_TEMPLATE": "tracker_template"} if with_extension else {}
        super().__init__(Path(__file__).with_name("two_apps"), pg, python, packages, with_extension, **variables)
        if not with_extension:
            pg.psql("-c", "CREATE ROLE tracker LOGIN CREATEDB", "-c", "CREATE DATABASE tracker OWNER tracker")
        pg.execute(f"CREATE DATABASE stepwise OWNER tracker TEMPLATE {variables.get('TEST_TEMPLATE', 'template1')}")
        self.pg, self.order = pg, []
        for app in "billing", "events":
            (self.directory / app / "migrations").mkdir(parents=True)
            (self.directory / app / "migrations/__init__.py").touch()
            self.write_models(app, "")

    def path(self, app, name):
        return self.directory / app / f"migrations/{name}.py"

    def add(self, app, *operations, after=()):
        """Like makemigrations, it depends on the app's last migration. It also depends on that of each app in `after`."""
        dependencies = [(other, name) for other, name in dict(self.order).items() if other in (app, *after)]
        self.order.append((app, f"m{len(self.order) + 1:02}"))
        self.path(*self.order[-1]).write_text(f"""from django.db import migrations, models
from django.db.migrations import *
from outbox_relay.django.operations import *
ID = ("id", models.AutoField(primary_key=True))
class Migration(migrations.Migration):
    dependencies = {dependencies}
    operations = [{", ".join(operations)}]
""", encoding="utf-8")

    def write_models(self, app, source):
        (self.directory / app / "models.py").write_text(f"from django.db import models\n{source}", encoding="utf-8")

    def follow_hints(self):
        """Does what `check` asks for, until it is satisfied. Returns the orders that it has named."""
        hints = re.findall(r'W002.*\n.*add run_before = \[\("(\w+)", "(\w+)"\)\] to (\w+)\.(\w+)\.', self.manage("check"))
        for other_app, change, app, rule in hints:
            last_before = dict(self.order[:self.order.index((app, rule))]).get(other_app)
            with open(self.path(app, rule), "a", encoding="utf-8") as migration:
                migration.write(f"    run_before = [{other_app, change}]\n" if rule < change
                                else f"    dependencies += [{other_app, last_before}]\n")
        return hints and [f"{app}.{rule}, {other_app}.{change}" for other_app, change, app, rule in hints] + self.follow_hints()

    def events(self):
        """Those of the same writes in all three databases, which must agree."""
        output = self.manage("shell", "--no-startup", "-c", f"from rehearse import rehearse; rehearse({self.order})")
        events = json.loads(output.splitlines()[-1])
        assert events["default"] == events["stepwise"], "all migrations at once"
        assert events["unmigrated"] == events["stepwise"], "without migrations"
        return events["stepwise"]


@pytest.fixture
def edition():
    return "sql"


@pytest.fixture
def project(make_server, python, install, wheel, edition):
    pg = make_server(outbox_relay__databases="none").start() if edition == "extension" else sql_edition.stock_server(make_server)
    return Project(pg, python, install(wheel), edition == "extension")


def create(model, *names):
    return f"CreateModel({model!r}, [ID, {', '.join(f'({name!r}, {field(name)})' for name in names)}])"


def model_source(model, names):
    return f"class {model}(models.Model):\n    pass\n" + "".join(f"    {name} = {field(name)}\n" for name in names)


class RandomModel:
    """With few names, fields often take each other's. `fields` says whether the last rule has hidden each."""

    def __init__(self, app, name, chance):
        self.app, self.name, self.chance = app, name, chance
        self.fields = dict.fromkeys(chance.sample(NAMES, 3), False)

    def track(self):
        hidden = [name for name in self.fields if name in NAMES[:4] and self.chance.random() < 0.5]
        self.fields = {name: name in hidden for name in self.fields}
        shown = [name for name in self.fields if name not in hidden]
        rule = self.chance.choice([{"exclude": hidden}] * 3 + [{"columns": ["id", *shown]}])
        return f"Track('{self.app}.{self.name}', {rule})"

    def change(self):
        old = self.chance.choice(sorted(set(self.fields) - set(TYPES)) or [None])
        new = self.chance.choice(sorted({*NAMES, *TYPES} - set(self.fields)) or [None])
        kind = self.chance.choice(["rename", "rename", "rename", "add", "add", "remove", "model"])
        if kind == "rename" and old and new in NAMES[:4]:
            self.fields[new] = self.fields.pop(old)
            return f"RenameField({self.name!r}, {old!r}, {new!r})"
        if kind == "remove" and old:
            del self.fields[old]
            return f"RemoveField({self.name!r}, {old!r})"
        if kind != "model" and new:
            self.fields[new] = False
            return f"AddField({self.name!r}, {new!r}, {field(new)})"
        self.name += "x"
        return f"RenameModel({self.name[:-1]!r}, {self.name!r})"


@pytest.mark.parametrize("edition", ["sql", pytest.param("extension", marks=pytest.mark.long)])
@pytest.mark.parametrize("number", [0, *(pytest.param(number, marks=pytest.mark.long) for number in range(1, 6))])
def test_random_migrations_give_the_same_events_once_check_is_satisfied(project, number, note):
    seed = seeds.chosen()
    chance = random.Random(f"{seed} {number}")
    models = [RandomModel(app, name, chance) for app, name in (("billing", "Invoice"), ("billing", "Payer"), ("events", "Memo"))]
    project.add("billing", "InstallSqlEdition()")
    for model in models:
        project.add(model.app, create(model.name, *model.fields))
    for step in range(60 if number else 24):
        model = models[step] if step < len(models) else chance.choice(models)
        if step < len(models) or chance.random() < 0.12:
            project.add(chance.choice([model.app, "events"]), model.track(), after=["billing"])
        else:
            project.add(model.app, *(model.change() for _ in range(chance.choice([1, 1, 2]))))
    for app in "billing", "events":
        project.write_models(app, "".join(model_source(model.name, model.fields) for model in models if model.app == app))

    hints = project.follow_hints()
    events = project.events()
    created = [event["payload"]["data"] for event in events if event["event_type"].endswith(".created")]
    for model, data in zip(models, created, strict=True):
        assert not any(model.fields.get(name) for name in data)
    note(f"{len(project.order)} migrations, {len(hints)} missing orders named, {len(events)} equal events, SEED={seed}")


def add_invoices(project):
    """`events` hides a field. Later, `billing` renames the field and its model, and gives the name to a new field."""
    project.add("billing", "InstallSqlEdition()", create("Invoice", "iban", "note"))
    project.add("events", 'Track("billing.Invoice", {"exclude": ["iban"]})', after=["billing"])
    project.add("billing", create("Payer", "note"))
    project.add("billing", 'RenameField("Invoice", "iban", "old_iban")')
    project.add("billing", f'AddField("Invoice", "iban", {field("iban")})', 'RenameModel("Invoice", "Bill")')
    project.write_models("billing", model_source("Bill", ["iban", "old_iban", "note"]) + model_source("Payer", ["note"]))


def test_check_names_the_missing_order_and_migrate_the_omitted_column(project):
    add_invoices(project)
    project.add("billing", 'RenameField("Bill", "old_iban", "retired")',       # no row was written while it had that name
                *(f'AddField("Bill", "{name}", {field(name)})' for name in ("old_iban", "reset_token", "is_secret")))
    assert project.follow_hints() == ["events.m02, billing.m04"]
    output = project.manage("migrate")
    assert "W002" not in output and re.search(r'billing_bill omit columns .*"reset_token".*\n.*HINT.*"include"', output)
    project.pg.execute("INSERT INTO billing_bill (note) VALUES ('n')", dbname="tracker")
    data = project.pg.value("SELECT payload -> 'data' FROM outbox.event", dbname="tracker")
    assert data == {"id": 1, "note": "n", "is_secret": None}
    project.manage("migrate", "billing", "zero")


TESTS = """
import pytest
from billing.models import Bill
from outbox_relay.django.testing import captured_events

@pytest.mark.parametrize("commits", [pytest.param(n, marks=pytest.mark.django_db(transaction=n > 0)) for n in range(3)])
def test_events(commits):
    with captured_events() as events:
        bill = Bill.objects.create(iban="new", old_iban="old", note="n")
    assert [(event.event_type, event.payload["data"]) for event in events] == [
        ("billing_invoice.created", {"id": bill.pk, "note": "n"})]
"""


@pytest.mark.long
@pytest.mark.parametrize("edition", ["extension", "sql"])
def test_pytest_without_migrations_sees_the_events(project, release):
    def pytest_says(*options):
        python = virtualenvs.python_with([f"django~={release}.0", "psycopg[binary]==3.3.11", "pytest-django==4.11.1"],
                                         None if release == "4.2" else "3.13")
        return run([python, "-m", "pytest", "-p", "no:cacheprovider", "--ds=settings", "--no-migrations", *options], check=False,
                   cwd=project.directory, env=environment(**project.variables)).stdout

    add_invoices(project)
    project.follow_hints()
    (project.directory / "test_bills.py").write_text(TESTS, encoding="utf-8")
    for _ in range(2):
        assert "3 passed in" in pytest_says("--reuse-db")
    project.add("billing", 'Untrack("Bill")')
    assert "3 failed in" in pytest_says("--reuse-db")
    project.add("billing", 'Track("Bill", {"exclude": ["missing"]})')
    for _ in range(2):
        assert re.search(r'(?s)RuntimeWarning: .* has no migrations.*"missing"', pytest_says("--reuse-db"))


def test_check_sees_the_target_of_a_many_to_many_table_and_a_squashed_change(project):
    project.add("billing", create("Label"), create("Invoice", "iban"),
                'AddField("Invoice", "labels", models.ManyToManyField("billing.Label"))')
    project.add("events", 'Track("billing.Invoice_labels", {"exclude": ["label_id"]})', after=["billing"])
    project.add("billing", f'AddField("Label", "note", {field("note")})')
    project.add("billing", 'RenameModel("Label", "Tag")')
    assert 'run_before = [("billing", "m04")]' in project.manage("check")
    first, replaced = project.path("billing", "m01").read_text(encoding="utf-8"), [project.order[n] for n in (0, 2, 3)]
    project.path("billing", "squashed").write_text(f"{first}    replaces = {replaced}\n", encoding="utf-8")
    assert "Squash only up to m01" in project.manage("check")


@pytest.mark.parametrize("edition", ["extension"])
def test_handwritten_sql_needs_no_migrations(project):
    def sql(text, more=""):
        return f"RunSQL({text!r}, {more})"

    project.add("billing", create("Invoice", "iban"), create("Payer", "note"), create("Memo", "note"),
                sql("SELECT outbox.track_schema('public')"), 'Untrack("Memo")',
                sql("""SELECT outbox.alter_rule('public.billing_invoice', '{"exclude": "iban"}')"""))
    project.add("billing", 'RenameModel("Payer", "Client")', sql("CREATE UNIQUE INDEX IF NOT EXISTS u ON billing_invoice (iban)"),
                sql("ALTER TABLE billing_invoice ADD CONSTRAINT u UNIQUE USING INDEX u"),
                sql("ALTER TABLE public.billing_invoice RENAME iban TO note", 'None, [RenameField("Invoice", "iban", "note")]'))
    project.write_models("billing", "".join(model_source(model, ["note"]) for model in ("Invoice", "Client", "Memo")))
    assert {event["event_type"]: event["payload"]["data"] for event in project.events() if "created" in event["event_type"]} == {
        "billing_invoice.created": {"id": 1000}, "billing_payer.created": {"id": 1000, "note": "note"}}


MODELS = """
class Tag(models.Model):
    pass
class Bill(models.Model):
    text = models.TextField(null=True, db_column="Text")
    hidden = models.TextField(null=True)
    tags = models.ManyToManyField(Tag)
class Row(models.Model):
    bill = models.ForeignKey(Bill, models.CASCADE, null=True)
    label = models.TextField(null=True)
class Payer(models.Model):
    late = models.TextField(null=True)
"""


@pytest.mark.parametrize("edition", ["extension", "sql"])
def test_lists_conditions_many_to_many_tables_and_sql_need_no_migrations(project):
    rule = {"condition": "note IS NOT NULL", "lists": {"lines": {"table": "billing_line", "key": "invoice_id", "value": "note"}},
            "enrich": {"payers": "(SELECT count(*) FROM billing_payer)"}}
    project.add("billing", create("Label"), create("Invoice", "note", "iban"), create("Line", "note"), create("Payer"),
                'AddField("Invoice", "labels", models.ManyToManyField("billing.Label"))',
                'AddField("Line", "invoice", models.ForeignKey("billing.Invoice", models.CASCADE, null=True))')
    project.add("events", "InstallSqlEdition()", f'Track("billing.Invoice", {rule})',
                'Track("billing.Invoice_labels", {"exclude": ["label_id"]})',
                '''RunSQL("""SELECT outbox.alter_rule('billing_invoice', '{"mask": {"iban": "redact"}}');
                             SELECT outbox.track('billing_payer')""")''', after=["billing"])
    project.add("billing", 'RenameField("Line", "note", "label")', 'RenameField("Line", "invoice", "bill")',
                'RenameModel("Line", "Row")', 'RenameModel("Label", "Tag")')
    project.add("billing", 'RenameField("Invoice", "labels", "tags")', 'RenameModel("Invoice", "Bill")',
                'RenameField("Bill", "note", "text")', 'AlterField("Bill", "text", models.TextField(null=True, db_column="Text"))',
                '''SeparateDatabaseAndState([RunSQL("alter table billing_bill rename iban to hidden")],
                                            [RenameField("Bill", "iban", "hidden")])''', f'AddField("Payer", "late", {field("")})')
    project.write_models("billing", MODELS)
    assert project.follow_hints() == ["events.m02, billing.m03"]
    data = {event["event_type"]: event["payload"]["data"] for event in reversed(project.events())}
    assert data["billing_invoice_labels.created"] == {"id": 1000, "bill_id": 1000}
    assert data["billing_payer.created"] == {"id": 1000, "late": "late"}
    assert data["billing_invoice.created"] == {"id": 1000, "Text": "text", "hidden": "[redacted]", "lines": ["label"], "payers": 1}
