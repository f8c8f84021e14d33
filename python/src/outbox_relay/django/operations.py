"""Migration operations that install the SQL edition, and that set or remove the rule of a model's table.

The rule to restore on reversal cannot be taken from earlier migrations: it has followed renamed and dropped columns
since, and may have been set with SQL. Each operation therefore saves the rule that it replaces in the table
django_rule_history, which is created on first use, like django_migrations.
"""

import json
import warnings
from collections.abc import Mapping

from django.apps import apps
from django.db import ProgrammingError, router
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.migrations.exceptions import IrreversibleError
from django.db.migrations.operations.base import Operation
from django.db.migrations.state import ProjectState

from outbox_relay import sql_edition
from outbox_relay.django.context import ID_SETTING, TYPE_SETTING

__all__ = ["InstallSqlEdition", "Track", "Untrack"]

_HISTORY = "django_rule_history"

# The rule of an untracked table is JSON null. Reversal runs in reverse order, so a table has its recorded name again.
_CREATE_HISTORY = f"""\
CREATE TABLE IF NOT EXISTS {_HISTORY} (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    table_name text NOT NULL,
    old_rule jsonb NOT NULL,
    new_rule jsonb NOT NULL)"""
_SAVE = f"""\
INSERT INTO {_HISTORY} (table_name, old_rule, new_rule)
VALUES (%s, coalesce((SELECT rule FROM outbox.rules WHERE target = %s::regclass), 'null'), %s::jsonb)"""
_LATEST = f"SELECT max(id) FROM {_HISTORY} WHERE table_name = %s AND new_rule = %s::jsonb"
_RESTORE = f"""\
WITH saved AS (DELETE FROM {_HISTORY} WHERE id = ({_LATEST}) RETURNING table_name::regclass AS target, old_rule)
SELECT CASE old_rule WHEN 'null' THEN outbox.untrack(target, if_exists => true)::text ELSE outbox.track(target, old_rule)::text END
FROM saved"""
# An operation states the whole rule, so it may give up what the table's current rule has.
_REPLACE_RULES = "SET LOCAL outbox.replace_rules = on"
_PROTECT_RULES = "SET LOCAL outbox.replace_rules TO DEFAULT"
_IS_ADOPTED = "SELECT 1 FROM pg_trigger WHERE tgrelid = %s::regclass AND tgfoid = to_regproc('outbox.adopted_row')"


class InstallSqlEdition(Operation):
    """Installs or updates the SQL edition, unless the database has the extension. Put it before the first Track."""

    def state_forwards(self, app_label: str, state: ProjectState) -> None:
        """It is not part of the model state."""

    def database_forwards(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, from_state: ProjectState,
                          to_state: ProjectState) -> None:
        connection = schema_editor.connection
        if connection.vendor != "postgresql" or not router.allow_migrate(connection.alias, app_label):
            return
        if not _finds_row(schema_editor, "SELECT 1 FROM pg_extension WHERE extname = %s", "outbox_relay"):
            schema_editor.execute(sql_edition.script().rstrip(), None)

    def database_backwards(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, from_state: ProjectState,
                           to_state: ProjectState) -> None:
        """It stays, because other apps may use it, and its events may not have been pulled yet."""

    def describe(self) -> str:
        return "Install the SQL edition of outbox_relay, unless the extension is installed"


class _RuleOperation(Operation):
    """Like Django's own operations, it skips databases that a router excludes."""

    atomic = True   # also in a non-atomic migration, the history changes together with the rule

    def __init__(self, model_name: str, rule: Mapping[str, object] | None) -> None:
        self.model_name = model_name
        self.rule = rule

    def state_forwards(self, app_label: str, state: ProjectState) -> None:
        """Rules are not part of the model state."""

    def database_forwards(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, from_state: ProjectState,
                          to_state: ProjectState) -> None:
        table = self._table(app_label, schema_editor, to_state)
        if table is None:
            return
        if not apps.is_installed("outbox_relay.django"):
            warnings.warn('Add "outbox_relay.django" to INSTALLED_APPS. Without it, migrate does not show which columns a '
                          "rule hides, and nothing checks the order of the rules.", RuntimeWarning, stacklevel=1)
        if not schema_editor.collect_sql:
            _check_database(schema_editor, table)
        if schema_editor.collect_sql or not _has_history(schema_editor):     # IF NOT EXISTS alone would print a notice
            schema_editor.execute(_CREATE_HISTORY)
        # A rule may need the unique keys and indexes that Django would create only at the end of this migration.
        while schema_editor.deferred_sql:
            schema_editor.execute(schema_editor.deferred_sql.pop(0), None)
        schema_editor.execute(_SAVE, [table, table, json.dumps(self.rule)])
        if self.rule is None:
            schema_editor.execute("SELECT outbox.untrack(%s, if_exists => true)", [table])
        else:
            _replace_rule(schema_editor, "SELECT outbox.track(%s, %s)", [table, json.dumps(self.rule)])

    def database_backwards(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, from_state: ProjectState,
                           to_state: ProjectState) -> None:
        table = self._table(app_label, schema_editor, from_state)
        if table is None:
            return
        key = [table, json.dumps(self.rule)]
        if not schema_editor.collect_sql and not _is_saved(schema_editor, key):
            raise IrreversibleError(
                f"{_HISTORY} has no previous rule of table {table}: the migration was faked, or edited after it ran. "
                "Reverse it with --fake, and set the rule with outbox.track() or outbox.untrack().")
        _replace_rule(schema_editor, _RESTORE, key)

    def label(self, app_label: str) -> str:
        """The model's `label_lower`, in a migration of that app."""
        other_app, _, name = self.model_name.rpartition(".")
        return f"{other_app or app_label}.{name.lower()}"

    def _table(self, app_label: str, schema_editor: BaseDatabaseSchemaEditor, state: ProjectState) -> str | None:
        """The quoted name of the model's table, or None if the operation does not apply to this database."""
        try:
            model = state.apps.get_model(self.label(app_label))
        except LookupError as error:
            raise LookupError(f"{self.model_name} does not exist at this point of the migrations. Check its name, and add the "
                              "migration that creates it to this one's dependencies.") from error
        connection = schema_editor.connection
        if model._meta.proxy or not model._meta.managed:    # Django would skip it, and nobody would notice the missing events
            raise ValueError(f"{self.model_name} is a proxy or unmanaged model. Name the concrete model, or use RunSQL.")
        if model._meta.swapped:
            warnings.warn(f"{self.model_name} has no table, so its rule is skipped. Name {model._meta.swapped}, which replaces it.",
                          RuntimeWarning, stacklevel=1)
        if connection.vendor != "postgresql" or not self.allow_migrate_model(connection.alias, model):
            return None
        return str(schema_editor.quote_name(model._meta.db_table))


class Track(_RuleOperation):
    """Tracks a model's table, or replaces its whole rule. `model_name` is "Model", or "app.Model" for another app's.

    The rule names columns, not fields. By default, it reads the initiator that this package sets.
    """

    def __init__(self, model_name: str, rule: Mapping[str, object] | None = None) -> None:
        super().__init__(model_name, {"initiator_id_setting": ID_SETTING, "initiator_type_setting": TYPE_SETTING, **(rule or {})})

    def describe(self) -> str:
        return f"Track {self.model_name}"


class Untrack(_RuleOperation):
    """Stops tracking a model's table. Put it before DeleteModel, so that a reversal restores the rule with the table."""

    def __init__(self, model_name: str) -> None:
        super().__init__(model_name, None)

    def describe(self) -> str:
        return f"Untrack {self.model_name}"


def _replace_rule(schema_editor: BaseDatabaseSchemaEditor, statement: str, parameters: list[str]) -> None:
    schema_editor.execute(_REPLACE_RULES)
    schema_editor.execute(statement, parameters)
    schema_editor.execute(_PROTECT_RULES)


def _finds_row(schema_editor: BaseDatabaseSchemaEditor, query: str, parameter: str) -> bool:
    with schema_editor.connection.cursor() as cursor:
        cursor.execute(query, [parameter])
        return cursor.fetchone() is not None


def _check_database(schema_editor: BaseDatabaseSchemaEditor, table: str) -> None:
    if not _finds_row(schema_editor, "SELECT 1 FROM pg_namespace WHERE nspname = %s", "outbox"):
        raise ProgrammingError("outbox_relay is not installed in this database. Put InstallSqlEdition() before this operation, "
                               "or let a superuser run CREATE EXTENSION outbox_relay.")
    if _finds_row(schema_editor, _IS_ADOPTED, table):
        raise ValueError(f"{table} is an adopted outbox table, which a reversal could not restore. Use RunSQL for it.")


def _has_history(schema_editor: BaseDatabaseSchemaEditor) -> bool:
    return _HISTORY in schema_editor.connection.introspection.table_names()


def _is_saved(schema_editor: BaseDatabaseSchemaEditor, key: list[str]) -> bool:
    if not _has_history(schema_editor):
        return False
    with schema_editor.connection.cursor() as cursor:
        cursor.execute(_LATEST, key)
        return cursor.fetchone()[0] is not None
