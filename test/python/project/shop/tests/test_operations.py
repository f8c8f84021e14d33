"""Track and Untrack, in migration files that `migrate` runs."""

import importlib
import io
import sys
import tempfile
from pathlib import Path
from unittest import mock

from django.apps import apps
from django.core.management import call_command
from django.db import ProgrammingError, migrations, models
from django.db.migrations.exceptions import IrreversibleError
from django.db.migrations.writer import MigrationWriter

from outbox_relay.django.operations import Track, Untrack
from shop.tests.base import CommittingTestCase, execute

# The app of the migrations. It has no models of its own.
APP = "ledger"

ACCOUNT = migrations.CreateModel("Account", [
    ("id", models.AutoField(primary_key=True)), ("email", models.TextField()), ("password", models.TextField())],
    {"db_table": "Ledger's Accounts"})
ENTRY = migrations.CreateModel("Entry", [
    ("id", models.AutoField(primary_key=True)), ("account", models.ForeignKey("ledger.Account", models.CASCADE))])


def rules():
    return dict(execute("SELECT target::text, rule::text FROM outbox.rules WHERE target::text NOT LIKE 'shop%'"))


class NoAccounts:
    def allow_migrate(self, db, app_label, model_name=None, **hints):
        return model_name != "account"


class OperationTests(CommittingTestCase):
    databases = {"default", "sqlite"}

    def write_migrations(self, *steps, atomic=True):
        """One migration per list of operations, serialized as squashmigrations would. They are named 1, 2 and so on."""
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        folder = directory / APP / "migrations"
        folder.mkdir(parents=True)
        for name in ("__init__.py", "models.py", "migrations/__init__.py"):
            (directory / APP / name).touch()
        for number, operations in enumerate(steps, 1):
            migration = migrations.Migration(str(number), APP)
            migration.operations = operations
            migration.dependencies = [(APP, str(number - 1)) if number > 1 else ("auth", "0001_initial")]
            source = f"{MigrationWriter(migration).as_string()}    atomic = {atomic}\n"
            (folder / f"{number}.py").write_text(source, encoding="utf-8")
        sys.path.append(str(directory))
        importlib.invalidate_caches()
        self.addCleanup(self.remove_app, str(directory))
        self.enterContext(self.modify_settings(INSTALLED_APPS={"append": APP}))

    def remove_app(self, directory):
        sys.path.remove(directory)
        for name in [name for name in sys.modules if name.split(".")[0] == APP]:
            del sys.modules[name]
        # Otherwise the next test's tables would be reported as untracked replacements.
        execute("SELECT outbox.untrack(oid, if_exists => true) FROM pg_class WHERE relname ~* '^ledger' AND relkind = 'r'")
        execute("""DROP TABLE IF EXISTS ledger_entry, "Ledger's Accounts", ledger_member""")
        execute("DELETE FROM django_migrations WHERE app = %s", [APP])
        execute("DROP TABLE IF EXISTS django_rule_history")

    def command(self, name, *arguments, **options):
        output = io.StringIO()
        call_command(name, APP, *map(str, arguments), stdout=output, no_color=True, **options)
        return output.getvalue()

    def test_each_reversal_restores_the_rule_that_was_there(self):
        steps = [
            [ACCOUNT, ENTRY],
            [Track("Account", {"exclude": ["password"], "condition": "email LIKE '%@%'"})],
            [migrations.RenameField("Account", "password", "secret"), migrations.RenameModel("Account", "Member"),
             migrations.AlterModelTable("Member", None)],
            [Track("Member", {"columns": ["id"],
                              "lists": {"entries": {"table": "ledger_entry", "key": "account_id", "value": "id"}}})],
            [Track("Member", {"mask": {"secret": "redact"}}), Track("Member", {"verbs": {"truncate": None}}), Track("auth.Group")],
            [Untrack("Member"), migrations.DeleteModel("Entry"), migrations.DeleteModel("Member")],
        ]
        self.write_migrations(*steps)
        history = []
        for number in range(1, len(steps) + 1):
            self.command("migrate", number)
            history.append(rules())
        self.assertEqual([len(state) for state in history], [0, 1, 1, 1, 2, 1])
        for number in range(len(steps) - 1, 0, -1):
            self.command("migrate", number)
            self.assertEqual(rules(), history[number - 1], f"after reversing {number + 1}")
        self.assertEqual(execute("SELECT * FROM django_rule_history WHERE table_name NOT LIKE '_shop%'"), [])

    def test_a_history_that_gives_up_keys_replays_on_an_empty_database(self):
        self.write_migrations(
            [ACCOUNT, Track("Account", {"entity": "user", "exclude": ["email"], "condition": "id > 1", "workspace_id": "id"})],
            [Track("Account", {"contract": "compatible", "mask": {"email": "redact"}})], [Track("Account")], atomic=False)
        self.command("migrate")
        execute("""INSERT INTO "Ledger's Accounts" VALUES (1, 'a@example.com', 'hash')""")
        self.assertEqual(execute("SELECT payload -> 'data' ->> 'email', payload -> 'data' ->> 'password' FROM outbox.event"
                                 " ORDER BY id DESC LIMIT 1"), [("a@example.com", None)])

    def test_a_reversal_restores_a_rule_that_sql_has_set(self):
        self.write_migrations([ACCOUNT], [Track("Account")])
        self.command("migrate", 1)
        execute("""SELECT outbox.track('"Ledger''s Accounts"', '{"exclude": ["password"]}')""")
        before = rules()
        self.command("migrate", 2)
        self.assertNotEqual(rules(), before)
        self.command("migrate", 1)
        self.assertEqual(rules(), before)

    def test_a_faked_migration_does_not_restore_another_ones_rule(self):
        self.write_migrations([ACCOUNT, Track("Account", {"entity": "first"})], [Track("Account", {"entity": "second"})])
        self.command("migrate", 1)
        self.command("migrate", 2, fake=True)
        with self.assertRaisesMessage(IrreversibleError, "Reverse it with --fake"):
            self.command("migrate", 1)

    def test_a_rejected_rule_leaves_no_history_even_in_a_non_atomic_migration(self):
        self.write_migrations([ACCOUNT, Track("Account"), Track("Account", {"exclude": ["missing"]})], atomic=False)
        with self.assertRaisesMessage(ProgrammingError, "missing"):
            self.command("migrate")
        self.assertEqual(execute("SELECT count(*) FROM django_rule_history WHERE table_name LIKE '%Accounts%'"), [(1,)])

    def test_a_rule_can_use_a_unique_key_of_the_same_migration(self):
        self.write_migrations([ACCOUNT, migrations.CreateModel("Entry", [
            ("id", models.AutoField(primary_key=True)), ("a", models.IntegerField()), ("b", models.IntegerField())],
            {"unique_together": {("a", "b")}}), Track("Entry", {"entity_id": ["a", "b"], "coalesce": True})])
        self.command("migrate")
        self.assertEqual(list(rules()), ["ledger_entry"])

    def test_a_missing_app_and_a_replaced_model_get_a_warning(self):
        self.write_migrations([ACCOUNT, Track("Account")], [Track("auth.User")])
        with mock.patch.object(apps, "is_installed", return_value=False), self.assertWarnsRegex(RuntimeWarning, "INSTALLED_APPS"):
            self.command("migrate", 1)
        with self.settings(AUTH_USER_MODEL="shop.Item"), self.assertWarnsRegex(RuntimeWarning, "Name shop.Item"):
            self.command("sqlmigrate", 2)

    def test_a_proxy_model_is_refused(self):
        self.write_migrations([ACCOUNT, migrations.CreateModel("Vip", [], {"proxy": True}, ("ledger.account",)), Track("Vip")])
        with self.assertRaisesMessage(ValueError, "proxy or unmanaged"):
            self.command("migrate")

    def test_a_model_that_the_migration_does_not_know_gets_a_hint(self):
        self.write_migrations([ACCOUNT, Track("billing.Invoice")])
        with self.assertRaisesMessage(LookupError, "dependencies"):
            self.command("migrate")

    def test_an_adopted_table_is_refused(self):
        fields = [("id", models.AutoField(primary_key=True)), ("event_type", models.TextField()), ("payload", models.JSONField())]
        self.write_migrations([migrations.CreateModel("Entry", fields), migrations.RunSQL("SELECT outbox.adopt('ledger_entry')")],
                              [Untrack("Entry")])
        with self.assertRaisesMessage(ValueError, "adopted outbox table"):
            self.command("migrate")

    def test_the_output_of_sqlmigrate_runs_in_both_directions(self):
        def run_script(**options):
            for statement in self.command("sqlmigrate", 2, **options).strip().split(";\n"):
                execute(statement)

        self.write_migrations([ACCOUNT], [Track("Account", {"condition": "email LIKE '%@%'"})])
        self.command("migrate", 1)
        run_script()
        self.assertIn("%@%", *rules().values())
        run_script(backwards=True)
        self.assertEqual(rules(), {})

    def test_other_databases_and_models_that_a_router_excludes_are_skipped(self):
        self.write_migrations([ACCOUNT, Track("Account")])
        self.assertIn("Applying ledger.1... OK", self.command("migrate", database="sqlite"))
        self.assertIn("Unapplying ledger.1... OK", self.command("migrate", "zero", database="sqlite"))
        with self.settings(DATABASE_ROUTERS=[NoAccounts()]):
            self.assertIn("Applying ledger.1... OK", self.command("migrate"))
        self.assertEqual(rules(), {})

    def test_migrate_prints_each_warning_and_notice_once(self):
        self.write_migrations([ACCOUNT, Track("Account")], [Track("Account", {"exclude": ["password"]})],
                              [migrations.RemoveField("Account", "password")])
        self.assertEqual(self.command("migrate").split("Running migrations:\n")[1], """\
  Applying ledger.1...
    NOTICE:  events of table "Ledger's Accounts" omit columns that may hold secrets: ["password"]
    HINT:  To publish them, set "include": ["password"] with outbox.alter_rule().
 OK
  Applying ledger.2... OK
  Applying ledger.3...
    NOTICE:  removed column "password" from rule key "exclude" of table "Ledger's Accounts"
 OK
""")

    def test_printing_ends_with_the_command_and_obeys_verbosity(self):
        self.write_migrations([ACCOUNT], [Track("Account")])
        output = io.StringIO()
        call_command("migrate", APP, "1", stdout=output)
        self.assertEqual(self.command("migrate", verbosity=0), "")
        call_command("migrate", APP, stdout=output)
        execute("DO $$ BEGIN RAISE WARNING 'later'; END $$")
        self.assertNotIn("WARNING", output.getvalue())
