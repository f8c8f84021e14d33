"""Plane's side of the switch. Copy this file into Plane's package, as plane/outbox_tasks.py. See README.md."""

from contextvars import copy_context
from typing import Any

from celery import current_app, shared_task
from django.conf import settings
from django.db import connection, transaction


def delay_on_commit(task: Any, *args: Any, **kwargs: Any) -> None:
    """Replaces Task.delay(). In an atomic request, a task that is queued immediately would not see the request's rows."""
    context = copy_context()    # has the initiator, whose block may end before the commit
    transaction.on_commit(lambda: context.run(task.apply_async, args, kwargs))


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
