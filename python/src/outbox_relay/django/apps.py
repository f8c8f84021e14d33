from contextlib import suppress

from django.apps import AppConfig
from django.core import checks
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate, pre_migrate

from outbox_relay.django import history, notices, recording, unmigrated, writes
from outbox_relay.django.checks import check_rules


class OutboxRelayConfig(AppConfig):
    name = "outbox_relay.django"
    label = "outbox_relay"

    def ready(self) -> None:
        connection_created.connect(writes.install)
        for connection in connections.all(initialized_only=True):   # another app may have connected already
            writes.install(connection)
        history.remember_modules()
        for receiver in notices.start_printing, recording.add_to_plan, unmigrated.note_start:
            pre_migrate.connect(receiver)
        post_migrate.connect(notices.finish_printing)
        post_migrate.connect(unmigrated.set_rules)
        checks.register(check_rules, checks.Tags.models)
        with suppress(ImportError):     # Celery is optional
            from outbox_relay.django import tasks
            tasks.connect()
