"""Reads the project's migrations, without a database and without building their models, which would take long."""

import json
import re
from collections.abc import Iterable, Iterator
from functools import reduce
from operator import or_
from typing import Any

from django.apps import apps
from django.conf import settings
from django.db import migrations
from django.db.migrations.graph import MigrationGraph, Node
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.operations.base import Operation
from django.db.migrations.utils import resolve_relation

from outbox_relay.django.operations import Track, Untrack

RULE_CALL = re.compile(r"\boutbox\.(track|track_schema|alter_rule|untrack)\s*\(", re.IGNORECASE)

_WORD = re.compile(r"\w+")
_FIELD_CHANGES = (migrations.AddField, migrations.AlterField, migrations.RemoveField, migrations.RenameField)
_MODEL_CHANGES = (migrations.CreateModel, migrations.DeleteModel, migrations.RenameModel, migrations.AlterModelTable,
                  migrations.AlterOrderWithRespectTo)
_KEYS_WITH_TABLES = ("lists", "condition", "enrich", "data_query", "previous_query")
# With a model's name, it stands for the column that many-to-many tables name after that model.
_COLUMN_FOR = "column for "

# The values of MIGRATION_MODULES at the start. A test runner replaces that setting to turn the migrations off.
_modules: dict[str, str] = {}


def remember_modules() -> None:
    _modules.update({app.label: settings.MIGRATION_MODULES[app.label] for app in apps.get_app_configs()
                     if app.label in settings.MIGRATION_MODULES})


def is_turned_off(app_label: str) -> bool:
    return MigrationLoader.migrations_module(app_label)[0] is None


class _LoaderOfAll(MigrationLoader):
    @classmethod
    def migrations_module(cls, app_label: str) -> Any:
        if not is_turned_off(app_label):
            return super().migrations_module(app_label)
        return _modules.get(app_label) or f"{apps.get_app_config(app_label).name}.migrations", False


def flattened(operations: Iterable[Any], inner: Iterable[str] = ("database_operations",)) -> Iterator[Operation]:
    """The operations, and those inside them, as in SeparateDatabaseAndState."""
    for operation in operations:
        yield operation
        for attribute in inner:
            yield from flattened(getattr(operation, attribute, ()), inner)


def sql_of(operation: Operation) -> str:
    if not isinstance(operation, migrations.RunSQL):
        return ""
    items = operation.sql if isinstance(operation.sql, (list, tuple)) else [operation.sql]
    return "\n".join(map(str, items))


def sets_rule(operation: Operation) -> bool:
    return isinstance(operation, (Track, Untrack)) or bool(RULE_CALL.search(sql_of(operation)))


def mentions(text: str, table: str) -> bool:
    return table.lower() in text.lower() and bool(re.search(rf"(?<!\w){re.escape(table)}(?!\w)", text, re.IGNORECASE))


def text_with_tables(operation: Operation) -> str:
    """The part of an operation that can name tables: its SQL, or the lists and the SQL of its rule."""
    if isinstance(operation, Track) and operation.rule:
        return json.dumps([operation.rule.get(key) for key in _KEYS_WITH_TABLES], ensure_ascii=False).replace("\\n", " ")
    return sql_of(operation)


def _names_of(app_label: str, operation: Any) -> set[str]:
    """The default table name of each model that an operation changes, and its db_table."""
    if isinstance(operation, _FIELD_CHANGES):
        return {f"{app_label}_{operation.model_name_lower}"}
    if isinstance(operation, migrations.RenameModel):
        return {f"{app_label}_{operation.old_name_lower}", f"{app_label}_{operation.new_name_lower}"}
    if isinstance(operation, _MODEL_CHANGES):
        table = getattr(operation, "table", None) or getattr(operation, "options", {}).get("db_table")
        return {f"{app_label}_{operation.name_lower}"} | ({table} if table else set())
    return set()


def _many_to_many_targets(app_label: str, operation: Any) -> Iterator[str]:
    """The default table names of the models that the operation's many-to-many fields refer to."""
    fields = [operation.field] if hasattr(operation, "field") else [field for _, field in getattr(operation, "fields", ())]
    for field in fields:
        if getattr(field, "many_to_many", False):
            yield "_".join(resolve_relation(field.remote_field.model, app_label, ""))


def _in_order(graph: MigrationGraph) -> Iterator[Node]:
    """The order of `migrate`. Django's forwards_plan() would visit the common ancestors again for each app."""
    seen: set[Node] = set()
    stack = [(graph.node_map[key], False) for key in reversed(graph.leaf_nodes())]
    while stack:
        node, is_ready = stack.pop()
        if is_ready:
            yield node
        elif node not in seen:
            seen.add(node)
            stack += [(node, True), *((parent, False) for parent in sorted(node.parents))]


class History:
    """All migrations in one valid order.

    A table is identified by the set of all names that it ever has, because another order can put a rename on either side of a
    rule. Two tables that have one name at different times thus count as one.
    """

    def __init__(self, includes_turned_off: bool = False) -> None:
        self.loader = (_LoaderOfAll if includes_turned_off else MigrationLoader)(None, ignore_no_migrations=True)
        graph = self.loader.graph
        # Each has a set of bits: its own, which is the highest, and those of all migrations that must run before it.
        self._ancestry: dict[tuple[str, str], int] = {}
        for place, node in enumerate(_in_order(graph)):
            self._ancestry[node.key] = reduce(or_, (self._ancestry[parent.key] for parent in node.parents), 1 << place)
        self.migrations: list[migrations.Migration] = [graph.nodes[key] for key in self._ancestry]
        self._tables: dict[str, frozenset[str]] = {}
        self._targets: dict[str, set[str]] = {}     # of the many-to-many fields, by the names of their model
        for migration in self.migrations:
            for operation in flattened(migration.operations, ("database_operations", "state_operations")):
                names = frozenset(self._aliases(_names_of(migration.app_label, operation)))
                self._tables.update(dict.fromkeys(names, names))
                for name in names:
                    self._targets.setdefault(name, set()).update(_many_to_many_targets(migration.app_label, operation))
        self._by_word: dict[str, list[str]] = {}        # the names of tables, by their first word
        for name in self._tables:
            self._by_word.setdefault(next(iter(_WORD.findall(name.lower())), ""), []).append(name)

    def are_ordered(self, one: migrations.Migration, other: migrations.Migration) -> bool:
        """Whether the dependencies decide which of them runs first."""
        earlier, later = sorted(self._ancestry[each.app_label, each.name] for each in (one, other))
        return earlier & later == earlier

    def operations(self) -> Iterator[tuple[migrations.Migration, Operation]]:
        return ((migration, operation) for migration in self.migrations for operation in flattened(migration.operations))

    def changed_by(self, app_label: str, operation: Operation) -> set[str]:
        """The names of the tables whose name, columns or rule the operation may change."""
        if isinstance(operation, (Track, Untrack)):
            return self.names_of_model(operation.label(app_label))
        if sets_rule(operation) or re.search(r"\b(ALTER|DROP)\s+TABLE\b", sql_of(operation), re.IGNORECASE):
            return self.named_by(operation)
        names = self._aliases(_names_of(app_label, operation))
        return names | {_COLUMN_FOR + name for name in names if isinstance(operation, migrations.RenameModel)}

    def names_of_model(self, label: str) -> set[str]:
        """A many-to-many table, such as Issue_tags, changes with the model that has its field, and so gets its names too."""
        name = label.replace(".", "_")
        owners = [] if name in self._tables else [name[:end] for end, letter in enumerate(name)
                                                  if letter == "_" and name[:end] in self._tables]
        targets = self._aliases(target for owner in self._aliases(owners) for target in self._targets[owner])
        return self._aliases([name, *owners]) | {_COLUMN_FOR + target for target in targets}

    def named_by(self, operation: Operation) -> set[str]:
        text = text_with_tables(operation)
        return self._aliases(name for word in {"", *_WORD.findall(text.lower())} for name in self._by_word.get(word, ())
                             if mentions(text, name))

    def _aliases(self, names: Iterable[str]) -> set[str]:
        return {alias for name in names for alias in self._tables.get(name, [name])}
