"""A system check for multi-table inheritance, where one object is stored in several tables and a rule sees only one."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from django.apps import AppConfig, apps
from django.core import checks
from django.db import migrations
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.operations.base import Operation
from django.db.models import Model

from outbox_relay.django.operations import Track, Untrack


def check_inheritance(app_configs: Sequence[AppConfig] | None = None, **_: object) -> list[checks.CheckMessage]:
    pairs = [(model, parent) for model in apps.get_models() if not model._meta.proxy
             for parent in model._meta.get_parent_list() if not parent._meta.proxy]
    tracked = _tracked_models() if pairs else set()     # loading the migrations takes time
    return [_warning(model, other) for pair in pairs for model, other in (pair, pair[::-1])
            if model._meta.label_lower in tracked and other._meta.label_lower not in tracked
            and other._meta.managed and _own_fields(other) and (app_configs is None or model._meta.app_config in app_configs)]


def _own_fields(model: type[Model]) -> list[str]:
    return [field.name for field in model._meta.local_concrete_fields
            if not field.primary_key and field not in model._meta.parents.values()]


def _warning(model: type[Model], other: type[Model]) -> checks.CheckMessage:
    return checks.Warning(
        f"This model is tracked, but changing a field of {other._meta.label} ({', '.join(_own_fields(other))}) makes no event.",
        hint=f'With multi-table inheritance, each model has its own table. Add Track("{other._meta.label}") to a migration.',
        obj=model, id="outbox_relay.W001")


def _tracked_models() -> set[str]:
    """The labels of the models that are tracked after the last migration. A check must work without a database."""
    tracked: set[str] = set()
    for app_label, operation in _all_operations():
        if isinstance(operation, Track):
            tracked.add(operation.label(app_label))
        elif isinstance(operation, Untrack):
            tracked.discard(operation.label(app_label))
        elif isinstance(operation, migrations.DeleteModel):
            tracked.discard(f"{app_label}.{operation.name_lower}")
        elif isinstance(operation, migrations.RenameModel) and (old := f"{app_label}.{operation.old_name_lower}") in tracked:
            tracked.remove(old)
            tracked.add(f"{app_label}.{operation.new_name_lower}")
    return tracked


def _all_operations() -> Iterator[tuple[str, Operation]]:
    try:
        graph = MigrationLoader(None, ignore_no_migrations=True).graph
    except Exception:   # `migrate` reports a broken migration, which must not break every other command
        return
    for key in dict.fromkeys(key for leaf in graph.leaf_nodes() for key in graph.forwards_plan(leaf)):
        yield from ((key[0], operation) for operation in _flattened(graph.nodes[key].operations))


def _flattened(operations: Iterable[Any]) -> Iterator[Operation]:
    for operation in operations:
        yield operation
        yield from _flattened(getattr(operation, "database_operations", ()))    # of SeparateDatabaseAndState
