"""System checks of the rules in the migrations. They work without a database."""

from collections.abc import Iterator, Sequence

from django.apps import AppConfig, apps
from django.core import checks
from django.db import migrations
from django.db.migrations.operations.base import Operation
from django.db.models import Model

from outbox_relay.django.history import History, flattened, sets_rule
from outbox_relay.django.operations import Track, Untrack


def check_rules(app_configs: Sequence[AppConfig] | None = None, **_: object) -> list[checks.CheckMessage]:
    try:
        history = History()
    except Exception:   # `migrate` reports a broken migration, which must not break every other command
        return []
    labels = {app.label for app in app_configs or apps.get_app_configs()}
    return [*_check_inheritance(history, labels), *_check_order(history, labels)]


def _check_inheritance(history: History, labels: set[str]) -> list[checks.CheckMessage]:
    """With multi-table inheritance, one object is stored in several tables, and a rule sees only one."""
    pairs = [(model, parent) for model in apps.get_models() if not model._meta.proxy
             for parent in model._meta.get_parent_list() if not parent._meta.proxy]
    tracked = _tracked_models(history)
    return [_inheritance_warning(model, other) for pair in pairs for model, other in (pair, pair[::-1])
            if model._meta.label_lower in tracked and other._meta.label_lower not in tracked
            and other._meta.managed and _own_fields(other) and model._meta.app_label in labels]


def _own_fields(model: type[Model]) -> list[str]:
    return [field.name for field in model._meta.local_concrete_fields
            if not field.primary_key and field not in model._meta.parents.values()]


def _inheritance_warning(model: type[Model], other: type[Model]) -> checks.CheckMessage:
    return checks.Warning(
        f"This model is tracked, but changing a field of {other._meta.label} ({', '.join(_own_fields(other))}) makes no event.",
        hint=f'With multi-table inheritance, each model has its own table. Add Track("{other._meta.label}") to a migration.',
        obj=model, id="outbox_relay.W001")


def _tracked_models(history: History) -> set[str]:
    """The labels of the models that are tracked after the last migration."""
    tracked: set[str] = set()
    for migration, operation in history.operations():
        app_label = migration.app_label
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


def _check_order(history: History, labels: set[str]) -> Iterator[checks.CheckMessage]:
    """A rule names columns, so its meaning depends on which changes of its tables come before it.

    Production has run the migrations in the order in which they were written. A new database follows only their dependencies.
    """
    changes = [(migration, operation, history.changed_by(migration.app_label, operation))
               for migration, operation in history.operations()]
    rules: dict[migrations.Migration, list[tuple[set[str], Operation]]] = {}
    places: dict[str, list[int]] = {}       # in `changes`, by table
    for place, (migration, operation, tables) in enumerate(changes):
        if sets_rule(operation):
            rules.setdefault(migration, []).append((tables, operation))
        for name in tables:
            places.setdefault(name, []).append(place)
    for migration, own in rules.items():
        tracked = {name for tables, _ in own for name in tables}
        used = tracked.union(*(history.named_by(operation) for _, operation in own))
        unordered: dict[str, list[str]] = {}
        for place in sorted({place for name in used for place in places.get(name, ())}):
            other, operation, tables = changes[place]
            if not history.are_ordered(migration, other) and (tables & tracked or not sets_rule(operation)):
                unordered.setdefault(other.app_label, []).append(other.name)
        if migration.app_label in labels:
            yield from _check_squashing(history, migration, used)
        yield from (_order_warning(migration, app_label, names) for app_label, names in unordered.items()
                    if labels & {app_label, migration.app_label})


def _check_squashing(history: History, migration: migrations.Migration, used: set[str]) -> Iterator[checks.CheckMessage]:
    """A new database runs all of a squashed migration first, also the parts that production ran after the rule."""
    for squashed in history.loader.replacements.values():
        replaced = list(map(tuple, squashed.replaces))
        needed = [replaced.index(tuple(key)) for key in migration.dependencies if tuple(key) in replaced]
        later = [history.loader.disk_migrations.get(key) for key in replaced[max(needed, default=len(replaced)) + 1:]]
        if any(used & history.changed_by(other.app_label, operation)
               for other in later if other for operation in flattened(other.operations)):
            yield checks.Warning(
                f"This migration sets a rule, and {squashed} includes later changes of its tables. A new database runs those "
                "first, and may publish a column that the rule hides.",
                hint=f"Squash only up to {replaced[max(needed)][1]}. "
                     f"Or depend on {squashed}, and name the columns as they are then.",
                obj=str(migration), id="outbox_relay.W002")


def _order_warning(migration: migrations.Migration, app_label: str, names: list[str]) -> checks.CheckMessage:
    return checks.Warning(
        f"This migration sets a rule, and {app_label}.{names[0]} changes a table of that rule. They can run in either order, "
        "so a new database may fail to migrate, or publish a column that the rule hides.",
        hint=f'If production ran the rule first, add run_before = [("{app_label}", "{names[0]}")] to {migration}. '
             f'Otherwise add the last migration that ran before it to its dependencies, such as ("{app_label}", "{names[-1]}").',
        obj=str(migration), id="outbox_relay.W002")
