"""Adapts Plane to outbox_relay. This file belongs in Plane's package, as plane/outbox_app.py. See README.md.

Plane has no hooks for these changes, so the app wraps a few of its methods at startup. If a release of Plane lacks one of
them, the backend fails to start, instead of sending wrong events.
"""

from collections.abc import Callable
from contextvars import ContextVar
from functools import wraps
from typing import Any

from django.apps import AppConfig
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.http import HttpRequest
from django.utils.module_loading import import_string

Function = Callable[..., Any]

# The rules make one event per entity and transaction. ATOMIC_REQUESTS would group the writes too, but views that catch an
# IntegrityError would answer 500, and the requests of one API key would wait for each other's lock on its row.
ATOMIC_METHODS = [
    # These replace assignees, labels and members by deleting all of them and inserting the new list.
    "plane.app.serializers.base.BaseSerializer.save",
    "plane.api.serializers.base.BaseSerializer.save",
    # The serializers ignore an IntegrityError of these writes. Without a savepoint, it would undo the whole save.
    "plane.db.mixins.SoftDeletionQuerySet.bulk_create",
    "plane.db.models.IssueAssignee.save",
    # These insert a row, and then give it the author and date that an import names.
    "plane.api.views.IssueListCreateAPIEndpoint.post",
    "plane.api.views.IssueCommentListCreateAPIEndpoint.post",
    "plane.api.views.IssueLinkListCreateAPIEndpoint.post",
]
# Every request of Plane's own sender starts with one of these tasks.
SENDER_TASKS = {"plane.bgtasks.webhook_task.model_activity", "plane.bgtasks.webhook_task.webhook_activity"}

_sender_is_replaced = ContextVar("sender_is_replaced", default=False)


class OutboxConfig(AppConfig):
    name = "plane.outbox_app"

    def ready(self) -> None:
        # This comes first, so that it runs inside the transaction.
        _wrap("plane.api.serializers.base.BaseSerializer.save", _mark_as_v1)
        for method in ATOMIC_METHODS:
            _wrap(method, _run_atomically)
        _wrap("celery.app.task.Task.delay", _queue_at_commit)
        _wrap("plane.app.views.WebhookLogsEndpoint.get", _show_all_requests)


def choose_sender(get_response: Function) -> Function:
    """A middleware that turns Plane's sender off for as long as the extension sends the webhooks.

    It asks before the request writes. A request that overlaps the installation can thus be sent twice, but is never lost.
    Tasks do not ask, so those that were queued before the switch still send.
    """
    def middleware(request: HttpRequest) -> Any:
        token = _sender_is_replaced.set(request.method not in ("GET", "HEAD", "OPTIONS") and _webhooks_are_mirrored())
        try:
            return get_response(request)
        finally:
            _sender_is_replaced.reset(token)

    return middleware


def _webhooks_are_mirrored() -> bool:
    with connection.cursor() as cursor:
        cursor.execute("SELECT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'webhooks'::regclass AND tgname = 'mirror')")
        return bool(cursor.fetchone()[0])


def _wrap(path: str, wrapper: Function) -> None:
    """Replaces a method with `wrapper`, which gets the original as its first argument."""
    class_path, name = path.rsplit(".", 1)
    try:
        owner = import_string(class_path)
        original = getattr(owner, name)
    except (ImportError, AttributeError) as error:
        raise ImproperlyConfigured(f"This version of Plane has no {path}. Adapt {__file__} to it.") from error
    setattr(owner, name, wraps(original)(lambda *args, **kwargs: wrapper(original, *args, **kwargs)))


def _run_atomically(method: Function, /, *args: Any, **kwargs: Any) -> Any:
    with transaction.atomic():
        return method(*args, **kwargs)


def _mark_as_v1(save: Function, /, *args: Any, **kwargs: Any) -> Any:
    """Webhooks name a field as the API that changed it does. The rules of wire_format.sql read this setting at commit."""
    with connection.cursor() as cursor:
        cursor.execute("SET LOCAL plane.api = 'v1'")
    return save(*args, **kwargs)


def _queue_at_commit(delay: Function, task: Any, /, *args: Any, **kwargs: Any) -> Any:
    """A task that is queued inside a transaction would otherwise start before the rows that it needs are visible."""
    if task.name in SENDER_TASKS and _sender_is_replaced.get():
        return None
    if connection.in_atomic_block:
        return transaction.on_commit(lambda: delay(task, *args, **kwargs))
    return delay(task, *args, **kwargs)


def _show_all_requests(get: Function, view: Any, request: Any, slug: str, webhook_id: Any) -> Any:
    """Plane's method runs first, because it checks the user's permission."""
    response = get(view, request, slug=slug, webhook_id=webhook_id)
    if response.status_code == 200 and _webhooks_are_mirrored():
        logs = import_string("plane.db.models.WebhookLog").objects.raw(
            "SELECT * FROM plane_webhook_logs(%s, %s)", [slug, webhook_id])
        response.data = import_string("plane.app.serializers.WebhookLogSerializer")(logs, many=True).data
    return response
