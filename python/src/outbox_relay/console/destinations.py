"""The queries on destinations that several pages share."""

from flask import g

from outbox_relay.admin import destinations, pulls
from outbox_relay.admin.session import Row
from outbox_relay.console.queries import may_use

WEBHOOK_RELAY = "outbox.webhooks"
# Only its owner may backfill a table.
OWN_TABLES = "FROM outbox.rules JOIN pg_class AS c ON c.oid = target WHERE pg_has_role(relowner, 'USAGE')"


def with_details(rows: list[Row]) -> list[Row]:
    return destinations.with_details(g.connection, rows)


def all_pulls() -> dict[str, Row]:
    return pulls.read(g.connection) if may_use("pull_stats") else {}


def tracking_pulls() -> list[Row]:
    """The pulls whose sources track tables. The source of an adopted outbox table tracks none."""
    return [pull for pull in all_pulls().values() if pull["is_sql_edition"]]
