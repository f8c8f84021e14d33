"""Passes the initiator from the code that queues a Celery task to that task, in a header of its message."""

import warnings
from contextlib import ExitStack
from typing import Any

from celery.signals import before_task_publish, task_postrun, task_prerun
from django.conf import settings
from django.core.exceptions import SynchronousOnlyOperation

from outbox_relay.django.context import NOBODY, Inherited, current_initiator, current_source, using_source

HEADER = "outbox_initiator"


def connect() -> None:
    before_task_publish.connect(_add_header)
    task_prerun.connect(_enter_task)
    task_postrun.connect(_leave_task)


def _add_header(headers: dict[str, Any], **_: object) -> None:
    """A retry already has the header of the first attempt."""
    try:
        if HEADER not in headers and (who := current_initiator()) != NOBODY:
            headers[HEADER] = who._asdict()
    except SynchronousOnlyOperation:
        warnings.warn("A task has no initiator, because an async view cannot load the user. Use sync_to_async(task.delay).")


def _enter_task(task: Any, **_: object) -> None:
    """An eager task has no header, and runs with the initiator of its caller."""
    request = task.request
    who = request.get(HEADER) or (request.headers or {}).get(HEADER)    # where protocols 2 and 1 put it
    if who is None and current_source.get() is None and (default := getattr(settings, "OUTBOX_RELAY_TASK_INITIATOR_TYPE", None)):
        who = {"id": "", "type": default}
    if who is not None:
        inherited = Inherited(who["id"], who["type"])
        request.outbox_block = ExitStack()
        request.outbox_block.enter_context(using_source(lambda: inherited))


def _leave_task(task: Any, **_: object) -> None:
    if (block := task.request.get("outbox_block")) is not None:
        block.close()
