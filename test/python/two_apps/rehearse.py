"""Builds the project's databases in three ways, and prints the events that the same writes make in each."""

import dataclasses
import json

from django.apps import apps
from django.core.management import call_command
from django.db import connections, models, transaction

from outbox_relay.django.testing import captured_events


def migrate_stepwise(order):
    """As production does: in the order in which the migrations were written, and with writes in between."""
    for app, name in order:
        call_command("migrate", app, name, database="stepwise", verbosity=0)
        with connections["stepwise"].cursor() as cursor:
            cursor.execute("SELECT table_name FROM information_schema.columns WHERE table_name ~ '^(billing|events)_' "
                           "GROUP BY 1 HAVING count(*) FILTER (WHERE is_nullable = 'NO') = 1")
            for table, in cursor.fetchall():
                cursor.execute(f'INSERT INTO "{table}" DEFAULT VALUES; DELETE FROM "{table}"')


def events_of_writes(alias):
    """A text field gets its own name as its value, and every key is 1000."""
    texts = {model: [field.name for field in model._meta.fields if isinstance(field, models.TextField)]
             for model in apps.get_models(include_auto_created=True)}
    with captured_events(alias) as events:
        with transaction.atomic(alias):
            for model, names in texts.items():
                keys = {field.attname: 1000 for field in model._meta.fields if field.is_relation or field.primary_key}
                model.objects.using(alias).create(**keys, **{name: name for name in names})
        for model, names in texts.items():
            for name in names:
                model.objects.using(alias).update(**{name: name.upper()})
        for model in texts:
            model.objects.using(alias).all().delete()
    return [dataclasses.asdict(event) | {"event_id": None} for event in events]


def rehearse(order):
    for alias in "default", "unmigrated":
        connections[alias].creation.create_test_db(verbosity=0, autoclobber=True)
    migrate_stepwise(order)
    print(json.dumps({alias: events_of_writes(alias) for alias in connections}))
