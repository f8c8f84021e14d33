"""Sets the rules in a database whose migrations are turned off, as by `pytest --no-migrations`.

Django then creates the tables as the models are today, but a Track names the columns of its day. Only the database knows how
a rule follows a migration. So the tables that rules use are created again in a scratch schema, as they were at their first
rule, and get their later changes. The resulting rules are set on the real tables, and the scratch schema is rolled back.

This stays fast, because models are built only for the operations that change those tables. RunPython is never run.
"""

import hashlib
import inspect
import re
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import sqlparse
from django.apps import apps
from django.contrib.postgres.operations import CreateExtension
from django.db import DatabaseError, connections, migrations, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.migrations.operations.base import Operation
from django.db.migrations.state import ProjectState

from outbox_relay.django import driver, history, recording
from outbox_relay.django.history import History
from outbox_relay.django.operations import InstallSqlEdition, Track, Untrack

_SCRATCH = "outbox_relay_scratch"
_TABLE = r'("[^"]+"|\w+)'
_TABLE_DDL = re.compile(rf"""(?:(?:ALTER|DROP)\s+TABLE(?:\s+IF\s+EXISTS)?(?:\s+ONLY)?|CREATE\s+UNIQUE\s+INDEX\s+\S+\s+ON)
                             \s+(?:{_SCRATCH}\.)?{_TABLE}""", re.IGNORECASE | re.VERBOSE)
_CREATE_EXTENSION = re.compile(r"""\bCREATE\s+EXTENSION\s+(IF\s+NOT\s+EXISTS\s+)?"?outbox_relay\b""", re.IGNORECASE)
# These calls leave no rule that outbox.rules could show, so they are made on the real tables.
_SETUP_CALL = re.compile(r"\boutbox\.(adopt|register_schema)\s*\(", re.IGNORECASE)
_RULES = """\
SELECT relnamespace::regnamespace::text, quote_ident(relname), rule::text FROM outbox.rules JOIN pg_class ON oid = target
 WHERE enabled NOT IN ('disabled', 'replica') ORDER BY oid"""
# A database that is kept for the next run remembers which migrations its rules are from.
_DIGEST = "django_rule_digest"

_migrating: set[str] = set()    # database aliases


def note_start(using: str, **_: object) -> None:
    _migrating.add(using)


def set_rules(using: str, **_: object) -> None:
    """A failure is only a warning, because most tests read no events."""
    if using not in _migrating:     # the signal comes once per app, and also from `flush`
        return
    _migrating.remove(using)
    connection = connections[using]
    name, test = connection.settings_dict["NAME"], connection.settings_dict["TEST"]
    is_test_database = connection.vendor == "postgresql" and name and (name == test["NAME"] or name.startswith("test_"))
    if not is_test_database or not any(history.is_turned_off(model._meta.app_label) for model in apps.get_models()):
        return
    try:
        _set_rules(connection, History(includes_turned_off=True))
    except Exception as error:
        warnings.warn(f'The test database "{using}" has no migrations, and their rules could not be set: {error}\n'
                      "Its tables make no events. Run the tests that read events with migrations.", RuntimeWarning, stacklevel=1)


def _set_rules(connection: BaseDatabaseWrapper, past: History) -> None:
    skipped = [(migration.app_label, operation) for migration, operation in past.operations()
               if history.is_turned_off(migration.app_label)]
    digest = hashlib.sha256(b"".join(Path(inspect.getfile(type(each))).read_bytes() for each in past.migrations)).hexdigest()
    if _DIGEST in connection.introspection.table_names() and driver.run(connection, f"TABLE {_DIGEST}") == [(digest,)]:
        return
    for app_label, operation in skipped:
        _set_up(connection, app_label, operation)
    if not any(history.sets_rule(operation) for _, operation in skipped):
        return
    with transaction.atomic(connection.alias):
        rules = _Replay(connection, past).final_rules()
        transaction.set_rollback(True, connection.alias)
    with transaction.atomic(connection.alias):
        for table, rule in rules.items():
            if rule is None:
                driver.run(connection, "SELECT outbox.untrack(target) FROM outbox.rules WHERE target = to_regclass(%s)", [table])
            else:   # a router may have left the table out
                driver.run(connection, "SELECT outbox.track(t, %s) FROM to_regclass(%s) AS t WHERE t IS NOT NULL", [rule, table])
        driver.run(connection, f"DROP TABLE IF EXISTS {_DIGEST}; CREATE TABLE {_DIGEST} AS SELECT %s::text", [digest])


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
        self._schema: str = self._run("SELECT quote_ident(current_schema())")[0][0]

    def final_rules(self) -> dict[str, str | None]:
        """By quoted table name. A table that ends without a rule has None."""
        real_rules = self._run(_RULES)
        self._run(f"CREATE SCHEMA {_SCRATCH}")
        self._run("SELECT set_config('search_path', %s || ', ' || current_setting('search_path'), true)", [_SCRATCH])
        state = ProjectState(real_apps=self._past.loader.unmigrated_apps)
        for migration in self._past.migrations:
            if self._apply(migration.app_label, migration.operations, state):
                recording.call_sql_edition(self._connection, "record_migration")
        rules = self._run(_RULES)
        if [row for row in rules if row[0] != _SCRATCH] != real_rules:
            raise ValueError("a RunSQL sets the rule of a table that it does not name")
        tables = self._run("SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = %s AND tablename !~ '^django_rule_'",
                           [_SCRATCH])
        return {table: None for table, in tables} | {
            table: rule.replace(_SCRATCH, self._schema) for schema, table, rule in rules if schema == _SCRATCH}

    def _apply(self, app_label: str, operations: Iterable[Any], state: ProjectState) -> bool:
        """Advances the state, and returns whether an operation concerned the scratch schema."""
        has_run = False
        for operation in operations:
            if isinstance(operation, migrations.SeparateDatabaseAndState):
                has_run |= self._apply(app_label, operation.database_operations, state.clone())
            elif history.sets_rule(operation) or self._names & self._past.changed_by(app_label, operation):
                self._replay(app_label, operation, state)
                has_run = True
            operation.state_forwards(app_label, state)
        return has_run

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
        for statement in map(self._redirected, _statements_of(self._connection, app_label, operation, before, after)):
            if history.RULE_CALL.search(statement):
                self._run(statement)
            else:
                self._change_table(statement)

    def _create_tables(self, app_label: str, operation: Operation, state: ProjectState) -> None:
        """Those that the operation names, unless an earlier rule has used them."""
        label = operation.label(app_label) if isinstance(operation, (Track, Untrack)) else None
        text = history.text_with_tables(operation)
        for model in state.apps.get_models(include_auto_created=True):
            table = self._connection.ops.quote_name(model._meta.db_table)
            is_named = model._meta.label_lower == label or history.mentions(text, model._meta.db_table)
            if model._meta.proxy or model._meta.swapped or not (is_named or history.mentions(text, "track_schema")):
                continue
            self._names |= self._past.names_of_model(model._meta.label_lower)
            if not self._has_table(table):
                for statement in _statements(self._connection, lambda editor: editor.create_model(model)):
                    if statement.startswith(f"CREATE TABLE {table}"):
                        self._run(statement)
                    else:
                        self._change_table(statement)

    def _redirected(self, statement: str) -> str:
        """Puts the scratch schema where handwritten SQL names the real one."""
        schema = re.escape(self._schema)
        statement = re.sub(rf"(?<=track_schema)\s*\(\s*'{schema}'", f"('{_SCRATCH}'", statement)
        return re.sub(rf'"?\b{schema}"?\.{_TABLE}', lambda name: f"{_SCRATCH}.{name[1]}" if self._has_table(name[1]) else name[0],
                      statement)

    def _change_table(self, statement: str) -> None:
        """Skips the statements for other tables. A constraint or trigger may fail, because it can need what was skipped."""
        ddl = _TABLE_DDL.match(statement)
        if ddl is None or not self._has_table(ddl[1]) or re.search(r"\bFOREIGN\s+KEY\b", statement, re.IGNORECASE):
            return
        try:
            with transaction.atomic(self._connection.alias):
                self._run(statement)
        except DatabaseError:
            if not re.search(r"\b(CONSTRAINT|INDEX|TRIGGER)\b", statement, re.IGNORECASE):
                raise

    def _has_table(self, quoted_name: str) -> bool:
        return bool(self._run("SELECT 1 WHERE to_regclass(%s) IS NOT NULL", [f"{_SCRATCH}.{quoted_name}"]))

    def _run(self, sql: str, parameters: Sequence[object] | None = None) -> list[Any]:
        return driver.run(self._connection, sql, parameters)
