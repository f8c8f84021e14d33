"""Plane's settings with outbox_relay. This file belongs in Plane's package, as plane/outbox_settings.py. See README.md."""

from plane.settings import production
from plane.settings.production import *  # noqa: F401, F403

INSTALLED_APPS = [*production.INSTALLED_APPS, "outbox_relay.django", "plane.outbox_app.OutboxConfig"]
MIDDLEWARE = [*production.MIDDLEWARE, "outbox_relay.django.InitiatorMiddleware", "plane.outbox_app.choose_sender"]
CELERY_IMPORTS = (*production.CELERY_IMPORTS, "plane.outbox_tasks")

# For the tasks that no user has queued, such as the nightly ones that archive, close and delete work items.
OUTBOX_RELAY_TASK_INITIATOR_TYPE = "SYSTEM.AUTOMATION"
