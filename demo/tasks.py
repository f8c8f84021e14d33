"""The demo's Celery application."""

import json
import os
from typing import Any

from celery import Celery

app = Celery()


@app.task  # type: ignore[misc]
def execute_automation_task(event: dict[str, Any]) -> None:
    with open(os.environ["TASK_LOG"], "a", encoding="utf-8") as log:
        print(json.dumps(event), file=log)
