from django.apps import AppConfig
from django.db.models.signals import post_migrate, pre_migrate

from outbox_relay.django import notices


class OutboxRelayConfig(AppConfig):
    name = "outbox_relay.django"
    label = "outbox_relay"

    def ready(self) -> None:
        pre_migrate.connect(notices.start_printing)
        post_migrate.connect(notices.stop_printing)
