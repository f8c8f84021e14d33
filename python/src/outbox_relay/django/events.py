"""Custom events."""

import json
import logging
import re
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from uuid import UUID

from django.conf import settings
from django.core.serializers.json import DjangoJSONEncoder
from django.db import DEFAULT_DB_ALIAS, connections
from django.utils import timezone

from outbox_relay.django.context import ID_SETTING, TYPE_SETTING, Identifier

_EVENT = f"""
    %s, %s::jsonb, entity_type => %s, entity_id => %s, ordering_key => %s, workspace_id => %s, project_id => %s,
    schema_version => %s, headers => %s::jsonb, initiator_id => nullif(current_setting('{ID_SETTING}', true), ''),
    initiator_type => nullif(current_setting('{TYPE_SETTING}', true), '')"""
_EMIT = f"SELECT outbox.emit({_EVENT}, event_id => %s::uuid)::text"
_SCHEDULE = f"SELECT outbox.schedule(%s, %s::timestamptz, {_EVENT}, max_wait => %s::interval)"
_ENCODED = re.compile(r'\s*(\[\s*)?\{\s*["}]')

logger = logging.getLogger(__name__)


def emit(event_type: str, payload: object, *, entity_type: str | None = None, entity_id: Identifier | None = None,
         ordering_key: Identifier | None = None, workspace_id: Identifier | None = None, project_id: Identifier | None = None,
         schema_version: str | None = None, headers: Mapping[str, object] | None = None, event_id: UUID | str | None = None,
         using: str = DEFAULT_DB_ALIAS) -> UUID:
    """Calls outbox.emit() with the current initiator, and returns the event's ID.

    The event commits or rolls back with the current transaction of the database `using`. The payload may contain
    whatever DjangoJSONEncoder accepts, such as dates, decimals and UUIDs.
    """
    arguments = [event_type, _payload(event_type, payload), entity_type, entity_id, ordering_key, workspace_id, project_id,
                 schema_version, None if headers is None else _json(dict(headers)), event_id]
    with connections[using].cursor() as cursor:
        cursor.execute(_EMIT, _texts(arguments))
        return UUID(cursor.fetchone()[0])


def schedule(key: Identifier, deliver_at: datetime, event_type: str, payload: object, *, entity_type: str | None = None,
             entity_id: Identifier | None = None, ordering_key: Identifier | None = None, workspace_id: Identifier | None = None,
             project_id: Identifier | None = None, schema_version: str | None = None, headers: Mapping[str, object] | None = None,
             max_wait: timedelta | None = None, using: str = DEFAULT_DB_ALIAS) -> datetime:
    """Calls outbox.schedule() with the current initiator, and returns when the event is due.

    It replaces the event that has this key. The other arguments are those of emit().
    """
    if not isinstance(deliver_at, datetime):
        raise TypeError(f"deliver_at must be a datetime, not {type(deliver_at).__name__}.")
    if settings.USE_TZ and timezone.is_naive(deliver_at):
        raise ValueError("deliver_at has no time zone. Use django.utils.timezone.now() or make_aware().")
    arguments = [event_type, _payload(event_type, payload), entity_type, entity_id, ordering_key, workspace_id, project_id,
                 schema_version, None if headers is None else _json(dict(headers))]
    with connections[using].cursor() as cursor:
        cursor.execute(_SCHEDULE, [*_texts([key]), deliver_at, *_texts(arguments), max_wait])
        due: datetime = cursor.fetchone()[0]
        return due


def unschedule(key: Identifier, *, using: str = DEFAULT_DB_ALIAS) -> bool:
    """Cancels the event that has this key. Returns False if there is none, or if it was already released."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT outbox.unschedule(%s)", _texts([key]))
        return bool(cursor.fetchone()[0])


def _texts(arguments: Iterable[object]) -> list[str | None]:
    return [None if argument is None else str(argument) for argument in arguments]


def _payload(event_type: str, payload: object) -> str:
    # The database warns of this too, but Django discards its warnings.
    if isinstance(payload, str) and _ENCODED.match(payload) and payload.rstrip().endswith(("}", "]")):
        logger.warning("The payload of event %r is a string that contains JSON. Pass the object, without json.dumps().", event_type)
    return _json(payload)


def _json(value: object) -> str:
    # PostgreSQL would reject NaN too, but abort the transaction.
    return json.dumps(value, cls=DjangoJSONEncoder, allow_nan=False)
