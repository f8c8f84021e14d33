"""Where a pull gets its events, and what only that database can tell."""

from outbox_relay.admin.session import Connection, Row

# Every role may read these catalogs. Only the options that locate the source are selected, and no user mapping is read.
# A pull is named after its foreign table. Comparing the names, unlike a cast to regclass, needs no USAGE on the table's schema.
PULLS = """
    SELECT source AS name, lag, srvname AS server, coalesce(given ->> 'host', given ->> 'hostaddr') AS host,
           given ->> 'port' AS port, given ->> 'dbname' AS dbname,
           coalesce(given ->> 'table_name', relname) = 'sql_edition_event' AS is_sql_edition
      FROM outbox.pull_stats()
      JOIN pg_foreign_table ON ftrelid::regclass::text = source
      JOIN pg_class AS c ON c.oid = ftrelid
      JOIN pg_foreign_server AS s ON s.oid = ftserver
     CROSS JOIN LATERAL (SELECT jsonb_object_agg(option_name, option_value)
                           FROM pg_options_to_table(srvoptions || ftoptions)) AS options (given)
     ORDER BY source"""
SOURCE_LABELS = {"server": "server", "host": "host", "port": "port", "dbname": "database"}


def read(connection: Connection) -> dict[str, Row]:
    """Returns the pulls by name. The names match only under the search_path of FIXED_SETTINGS."""
    return {row["name"]: row | {"location": location(row), "backlog_advice": backlog_advice(row)}
            for row in connection.execute(PULLS)}


def location(pull: Row) -> str:
    return ", ".join(f"{label} {pull[column]}" for column, label in SOURCE_LABELS.items() if pull[column])


def backlog_advice(pull: Row) -> str:
    if pull["is_sql_edition"]:
        return "There, outbox-relay status reports late events, and outbox.event lists those that are not pulled yet."
    return "There, count the pending rows of the outbox table."
