"""What must not have changed between a page and its form. Counters that move during normal work are left out."""

from outbox_relay.console.once import Fields
from outbox_relay.console.queries import may_use, query


def identity(fields: Fields) -> object:
    """A webhook that was dropped and created again under its name can belong to someone else."""
    if fields.get("kind", "webhook") != "webhook" or not may_use("webhooks"):
        return None
    return query("SELECT webhook_id FROM outbox.webhooks WHERE name = %(name)s", name=fields["name"])


def rest(fields: Fields) -> object:
    """Whether the destination is paused or disabled, and why."""
    return identity(fields), may_use("destinations") and query(
        "SELECT state, detail FROM outbox.destinations WHERE kind = %(kind)s AND name = %(name)s"
        " AND state IN ('paused', 'disabled')", kind=fields["kind"], name=fields["name"])


def losses(fields: Fields) -> object:
    count = ("SELECT dropped FROM outbox.webhooks WHERE name = %(name)s" if fields["kind"] == "webhook"
             else "SELECT sum(discarded) FROM outbox.stats() WHERE relay = %(name)s")
    return rest(fields), query(count, name=fields["name"])


def dead_letters(fields: Fields) -> object:
    """A letter that was resent and has died again has a later time."""
    return identity(fields), may_use("dead_letters") and query(
        "SELECT count(*), max(died_at)::text FROM outbox.dead_letters WHERE kind = %(kind)s AND name = %(name)s"
        " AND (%(event_id)s::text IS NULL OR event_id = %(event_id)s)",
        kind=fields["kind"], name=fields["name"], event_id=fields.get("event_id"))
