from contextlib import suppress

from django.apps import AppConfig
from django.core import checks
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate, pre_migrate

from outbox_relay.django import notices, writes
from outbox_relay.django.checks import check_inheritance


class OutboxRelayConfig(AppConfig):
    name = "outbox_relay.django"
    label = "outbox_relay"

    def ready(self) -> None:
        connection_created.connect(writes.install)
        for connection in connections.all(initialized_only=True):   # another app may have connected already
            writes.install(connection)
        pre_migrate.connect(notices.start_printing)
        post_migrate.connect(notices.stop_printing)
        checks.register(check_inheritance, checks.Tags.models)
        with suppress(ImportError):     # Celery is optional
            from outbox_relay.django import tasks
            tasks.connect()
