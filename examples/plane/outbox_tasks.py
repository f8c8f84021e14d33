"""A task for Plane. This file belongs in Plane's package, as plane/outbox_tasks.py. See README.md."""

from typing import Any

from celery import current_app, shared_task
from django.conf import settings
from django.db import connection


@shared_task  # type: ignore[misc]
def deactivate_webhook(event: dict[str, Any]) -> None:
    """Runs for each event outbox.webhook.disabled, and does what Plane's sender did after its last retry."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT id::text, created_by_id::text FROM plane_deactivate_webhook(%s)", [event["payload"]["name"]])
        deactivated = cursor.fetchall()
    for webhook_id, creator_id in deactivated:
        current_app.send_task("plane.bgtasks.webhook_task.send_webhook_deactivation_email", kwargs={
            "webhook_id": webhook_id, "receiver_id": creator_id, "reason": event["payload"]["error"],
            "current_site": settings.APP_BASE_URL or settings.WEB_URL})
