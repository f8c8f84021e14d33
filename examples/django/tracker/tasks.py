import os
from typing import Any

from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "tracker.settings")
app = Celery()      # the broker is in CELERY_BROKER_URL


@app.task  # type: ignore[misc]
def on_issue_event(event: dict[str, Any]) -> None:
    print(f"{event['event_type']}: {event['payload']['data'].get('title')}, by user {event['initiator_id']}")
