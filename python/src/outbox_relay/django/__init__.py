"""Django integration. Add "outbox_relay.django" to INSTALLED_APPS.

Migration operations are in outbox_relay.django.operations, and the test helper is in outbox_relay.django.testing.
"""

from outbox_relay.django.context import initiator
from outbox_relay.django.events import emit, schedule, unschedule
from outbox_relay.django.middleware import InitiatorMiddleware

__all__ = ["InitiatorMiddleware", "emit", "initiator", "schedule", "unschedule"]
