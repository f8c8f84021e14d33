"""The calls that repair destinations, and the queries that find events."""

import re

PAUSE = "pause_destination(%(kind)s, %(name)s, %(reason)s)"
RESUME = "resume_destination(%(kind)s, %(name)s)"
RESEND = "resend(%(kind)s, %(name)s, %(event_id)s)"

EVENT_COLUMNS = ("id, event_id, event_type, entity_type, entity_id, workspace_id, project_id, initiator_id, initiator_type,"
                 " created_at")
# Null for a larger payload. The first condition spares fetching it.
SMALL_PAYLOAD = "CASE WHEN pg_column_size(payload) <= %(size)s AND length(payload::text) <= %(size)s THEN payload::text END"

TRACED_EVENTS = 10
TRACE_EVENT = "SELECT * FROM outbox.trace_event(%(id)s)"
TRACE_ROW = f"SELECT * FROM outbox.trace_row(%(oid)s::oid, %(key)s, now() - %(age)s::interval, {TRACED_EVENTS})"
TRACE_ENTITY = f"SELECT * FROM outbox.trace_entity(%(entity)s, %(key)s, now() - %(age)s::interval, {TRACED_EVENTS})"


def like_pattern(pattern: str) -> str:
    """As in the filter of a relay, a star matches any text."""
    return re.sub(r"[%_\\]", r"\\\g<0>", pattern).replace("*", "%")
