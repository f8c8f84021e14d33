"""Assertions on events, without a broker."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, fields
from typing import Any
from uuid import UUID

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from outbox_relay.django import driver


@dataclass(frozen=True)
class Event:
    """A row of outbox.event."""

    event_id: UUID
    event_type: str
    entity_type: str | None
    entity_id: str | None
    ordering_key: str | None
    workspace_id: str | None
    project_id: str | None
    initiator_id: str | None
    initiator_type: str
    schema_version: str | None
    headers: dict[str, Any] | None
    payload: Any


@contextmanager
def captured_events(using: str = DEFAULT_DB_ALIAS) -> Iterator[list[Event]]:
    """Yields a list that receives the block's events, in order, when the block ends.

    A TestCase never commits, so the events that wait for the commit are flushed at both ends of the block. A coalescing
    rule therefore treats the block as one transaction. Needs SELECT on outbox.event and EXECUTE on outbox.flush.
    """
    connection = connections[using]
    events: list[Event] = []
    _flush(connection)
    ((last_id,),) = driver.run(connection, "SELECT coalesce(max(id), 0) FROM outbox.event")
    yield events
    _flush(connection)
    for (text,) in driver.run(connection, "SELECT to_json(e)::text FROM outbox.event AS e WHERE id > %s ORDER BY id", [last_id]):
        row = json.loads(text)
        row["event_id"] = UUID(row["event_id"])
        events.append(Event(**{field.name: row[field.name] for field in fields(Event)}))


def _flush(connection: BaseDatabaseWrapper) -> None:
    # Through a Django cursor, the call would count as a write and replace the initiator that rule SQL reads.
    connection.ensure_connection()
    driver.run(connection, "SELECT outbox.flush()")
