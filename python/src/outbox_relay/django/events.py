"""Custom events."""

import json
from collections.abc import Mapping
from uuid import UUID

from django.core.serializers.json import DjangoJSONEncoder
from django.db import DEFAULT_DB_ALIAS, connections

from outbox_relay.django.context import ID_SETTING, TYPE_SETTING, Identifier

_EMIT = f"""
    SELECT outbox.emit(%s, %s::jsonb, entity_type => %s, entity_id => %s, ordering_key => %s, workspace_id => %s,
                       project_id => %s, schema_version => %s, headers => %s::jsonb, event_id => %s::uuid,
                       initiator_id => nullif(current_setting('{ID_SETTING}', true), ''),
                       initiator_type => nullif(current_setting('{TYPE_SETTING}', true), ''))::text"""


def emit(event_type: str, payload: object, *, entity_type: str | None = None, entity_id: Identifier | None = None,
         ordering_key: Identifier | None = None, workspace_id: Identifier | None = None, project_id: Identifier | None = None,
         schema_version: str | None = None, headers: Mapping[str, object] | None = None, event_id: UUID | str | None = None,
         using: str = DEFAULT_DB_ALIAS) -> UUID:
    """Calls outbox.emit() with the current initiator, and returns the event's ID.

    The event commits or rolls back with the current transaction of the database `using`. The payload may contain
    whatever DjangoJSONEncoder accepts, such as dates, decimals and UUIDs.
    """
    arguments = [event_type, _json(payload), entity_type, entity_id, ordering_key, workspace_id, project_id, schema_version,
                 None if headers is None else _json(dict(headers)), event_id]
    with connections[using].cursor() as cursor:
        cursor.execute(_EMIT, [None if argument is None else str(argument) for argument in arguments])
        return UUID(cursor.fetchone()[0])


def _json(value: object) -> str:
    # PostgreSQL would reject NaN too, but abort the transaction.
    return json.dumps(value, cls=DjangoJSONEncoder, allow_nan=False)
