"""Sets the rules in a database whose migrations are turned off, as by `pytest --no-migrations`.

Django then creates the tables as the models are today, but a Track names the columns of its day. Only the database knows how
a rule follows a migration. So the tables that rules use are created again in a scratch schema, as they were at their first
rule, and get their later changes. The resulting rules are set on the real tables, and the scratch schema is rolled back.

This stays fast, because models are built only for the operations that change those tables. RunPython is never run.
"""

import re
import warnings
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import sqlparse
from django.apps import apps
from django.contrib.postgres.operations import CreateExtension
from django.db import connections, migrations, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.operations.base import Operation
from django.db.migrations.state import ProjectState

from outbox_relay.django import driver, history, recording
from outbox_relay.django.history import History
from outbox_relay.django.operations import InstallSqlEdition, Track, Untrack

_SCRATCH = "outbox_relay_scratch"
_TABLE_DDL = re.compile(r"""(?:(?:ALTER|DROP)\s+TABLE(?:\s+IF\s+EXISTS)?(?:\s+ONLY)?|CREATE\s+UNIQUE\s+INDEX\s+\S+\s+ON)
                            \s+("[^"]+"|\w+)""", re.IGNORECASE | re.VERBOSE)
_FOREIGN_KEY = re.compile(r"\bFOREIGN\s+KEY\b", re.IGNORECASE)
_CREATE_EXTENSION = re.compile(r"""\bCREATE\s+EXTENSION\s+(IF\s+NOT\s+EXISTS\s+)?"?outbox_relay\b""", re.IGNORECASE)
# These calls have no rule that outbox.rules could show in the scratch schema, so they are made on the real tables.
_SETUP_CALL = re.compile(r"\boutbox\.(adopt|track_schema|register_schema)\s*\(", re.IGNORECASE)
_RULES = """\
SELECT relname, replace(rule::text, %(scratch)s, %(schema)s) FROM outbox.rules JOIN pg_class ON oid = target
 WHERE relnamespace = %(scratch)s::regnamespace AND enabled NOT IN ('disabled', 'replica') ORDER BY oid"""

# By database alias.
_older_tables: dict[str, set[str]] = {}
_failures: dict[str, str] = {}


def note_tables(using: str, **_: object) -> None:
    connection = connections[using]
    if connection.vendor == "postgresql" and any(history.is_turned_off(app.label) for app in apps.get_app_configs()):
        _older_tables[using] = set(connection.introspection.table_names())


def set_rules(using: str, **_: object) -> None:
    """Only the tables that this run of `migrate` has created get a rule. A failure spares the tests that read no events."""
    older = _older_tables.pop(using, None)      # the signal comes once per app, and also from `flush`
    connection = connections[using]
    created = set() if older is None else set(connection.introspection.table_names()) - older
    if not any(model._meta.db_table in created and history.is_turned_off(model._meta.app_label) for model in apps.get_models()):
        return
    _failures.pop(using, None)
    try:
        _set_rules(connection, History(includes_turned_off=True), created)
    except Exception as error:
        _failures[using] = (f'The database "{using}" was created without migrations, and their rules could not be set: {error}\n'
                            "Run the tests that read events with migrations.")
        warnings.warn(_failures[using], RuntimeWarning, stacklevel=1)


def require_rules(using: str) -> None:
    if using in _failures:
        raise RuntimeError(_failures[using])


def _set_rules(connection: BaseDatabaseWrapper, past: History, created: set[str]) -> None:
    skipped = [(migration.app_label, operation) for migration, operation in past.operations()
               if history.is_turned_off(migration.app_label)]
    for app_label, operation in skipped:
        _set_up(connection, app_label, operation)
    if not any(history.sets_rule(operation) for _, operation in skipped):
        return
    with transaction.atomic(connection.alias):
        rules = _Replay(connection, past).final_rules()
        transaction.set_rollback(True, connection.alias)
    for table, rule in rules:
        if table in created:
            driver.run(connection, "SELECT outbox.track(%s, %s)", [connection.ops.quote_name(table), rule])


def _set_up(connection: BaseDatabaseWrapper, app_label: str, operation: Any) -> None:
    sql = history.sql_of(operation)
    if isinstance(operation, InstallSqlEdition) or isinstance(operation, CreateExtension) and operation.name == "outbox_relay":
        with connection.schema_editor() as editor:
            operation.database_forwards(app_label, editor, None, None)
    elif _CREATE_EXTENSION.search(sql) or _SETUP_CALL.search(sql):
        for statement in _statements_of(connection, app_label, operation, None, None):
            if _CREATE_EXTENSION.search(statement):
                driver.run(connection, "CREATE EXTENSION IF NOT EXISTS outbox_relay")
            elif _SETUP_CALL.search(statement):
                driver.run(connection, statement)


def _statements(connection: BaseDatabaseWrapper, change: Callable[[Any], object]) -> Iterator[str]:
    """The SQL of a change, without running it. Foreign keys get statements of their own."""
    with connection.schema_editor(collect_sql=True, atomic=False) as editor:
        editor.sql_create_column_inline_fk = None
        change(editor)
    for script in editor.collected_sql:
        yield from (re.sub(r"(?s)\A(\s|--[^\n]*|/\*.*?\*/)*", "", statement) for statement in sqlparse.split(script))


def _statements_of(connection: BaseDatabaseWrapper, app_label: str, operation: Operation, *states: object) -> Iterator[str]:
    return _statements(connection, lambda editor: operation.database_forwards(app_label, editor, *states))


class _Replay:
    """Runs the history of the rules' tables in the scratch schema. The caller rolls it back."""

    def __init__(self, connection: BaseDatabaseWrapper, past: History) -> None:
        self._connection = connection
        self._past = past
        self._names: set[str] = set()   # all that the tables in the scratch schema ever have

    def final_rules(self) -> list[tuple[str, str]]:
        ((schema, path),) = self._run("SELECT quote_ident(current_schema()), current_setting('search_path')")
        self._run(f"CREATE SCHEMA {_SCRATCH}")
        self._run("SELECT set_config('search_path', %s, true)", [f"{_SCRATCH}, {path}"])
        state = ProjectState(real_apps=self._past.loader.unmigrated_apps)
        for migration in self._past.migrations:
            if self._apply(migration.app_label, migration.operations, state):
                recording.call_sql_edition(self._connection, "record_migration")
        return self._run(_RULES, {"scratch": _SCRATCH, "schema": schema})

    def _apply(self, app_label: str, operations: Iterable[Any], state: ProjectState) -> bool:
        """Advances the state, and returns whether an operation concerned the scratch schema."""
        has_run = False
        for operation in operations:
            if isinstance(operation, migrations.SeparateDatabaseAndState):
                has_run |= self._apply(app_label, operation.database_operations, state.clone())
            elif self._concerns_rules(app_label, operation):
                self._replay(app_label, operation, state)
                has_run = True
            operation.state_forwards(app_label, state)
        return has_run

    def _concerns_rules(self, app_label: str, operation: Operation) -> bool:
        # Renaming a model also renames its column in the many-to-many tables of other models.
        return (history.sets_rule(operation) or bool(self._names & self._past.changed_by(app_label, operation))
                or isinstance(operation, migrations.RenameModel) and bool(self._names))

    def _replay(self, app_label: str, operation: Operation, state: ProjectState) -> None:
        # The copies get the models. A state that has them would build them again at each later operation.
        before, after = state.clone(), state.clone()
        operation.state_forwards(app_label, after)
        if history.sets_rule(operation):
            self._create_tables(app_label, operation, after)
        if isinstance(operation, (Track, Untrack)):
            with self._connection.schema_editor() as editor:
                operation.database_forwards(app_label, editor, before, after)
            return
        for statement in _statements_of(self._connection, app_label, operation, before, after):
            if history.RULE_CALL.search(statement) or self._changes_scratch_table(statement):
                self._run(statement)

    def _create_tables(self, app_label: str, operation: Operation, state: ProjectState) -> None:
        """Those that the operation names, unless an earlier rule has used them."""
        label = operation.label(app_label) if isinstance(operation, (Track, Untrack)) else None
        text = history.text_with_tables(operation)
        for model in state.apps.get_models(include_auto_created=True):
            table = self._connection.ops.quote_name(model._meta.db_table)
            if model._meta.proxy or model._meta.label_lower != label and not history.mentions(text, model._meta.db_table):
                continue
            self._names |= self._past.names_of_model(model._meta.label_lower)
            if not self._has_table(table):
                for statement in _statements(self._connection, lambda editor: editor.create_model(model)):
                    if statement.startswith(f"CREATE TABLE {table}") or self._changes_scratch_table(statement):
                        self._run(statement)

    def _changes_scratch_table(self, statement: str) -> bool:
        ddl = _TABLE_DDL.match(statement)
        return ddl is not None and not _FOREIGN_KEY.search(statement) and self._has_table(ddl[1])

    def _has_table(self, quoted_name: str) -> bool:
        return bool(self._run("SELECT 1 WHERE to_regclass(%s) IS NOT NULL", [f"{_SCRATCH}.{quoted_name}"]))

    def _run(self, sql: str, parameters: Any = None) -> list[Any]:
        return driver.run(self._connection, sql, parameters)
