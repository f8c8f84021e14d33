"""Follows the log with the lanes' window algorithm, which docs/internals/architecture.md describes.

The position is a snapshot, because a lower id can commit after a higher one. Events carry the top-level transaction, so
savepoints need no care. No transaction is open while the caller has an event, so a slow reader holds back neither VACUUM nor
retention. In return, retention can overtake it, which it reports.
"""

from collections.abc import Iterator

from outbox_relay.admin.calls import EVENT_COLUMNS, SMALL_PAYLOAD, like_pattern
from outbox_relay.admin.session import Connection, Row
from outbox_relay.cli.database import query, transaction
from outbox_relay.cli.exits import Failure
from outbox_relay.cli.output import warn

PAGE_EVENTS = 500
MAX_PAGED_PAYLOAD = 20_000      # characters. Larger payloads are fetched one at a time, which bounds the memory of a page
STALL_MICROSECONDS = 2_000_000

POSITION = """
    SELECT snapshot::text, pg_snapshot_xmax(snapshot)::text AS xmax, ARRAY(SELECT pg_snapshot_xip(snapshot))::text AS running,
           (SELECT min(id) FROM outbox.event) AS oldest, (extract(epoch FROM now()) * 1e6)::bigint AS clock,
           ARRAY(SELECT pg_relation_filenode(inhrelid) FROM pg_inherits
                  WHERE inhparent = 'outbox.event'::regclass ORDER BY 1) AS files
      FROM pg_current_snapshot() AS snapshot"""
# The upper bound on xid changes no result. It tells the planner that the range is narrow, also in a slice without statistics.
IN_WINDOW = """
    (xid >= %(done)s::xid8 AND xid < %(xmax)s::xid8 OR xid = ANY (%(running)s::xid8[]))
    AND pg_visible_in_snapshot(xid, %(snapshot)s::pg_snapshot) AND event_type LIKE ANY (%(types)s::text[])"""
EXTENT = f"SELECT count(*), min(id) AS first, max(id) AS last FROM outbox.event WHERE {IN_WINDOW}"
# IS TRUE hides the index on xid, with which each page of a large window would read and sort all of that window.
PAGE = f"""
    SELECT {EVENT_COLUMNS}, ordering_key, schema_version, headers::text, {SMALL_PAYLOAD} AS payload
      FROM (SELECT * FROM outbox.event
             WHERE id BETWEEN %(first)s AND %(last)s
               AND CASE WHEN %(count)s > {10 * PAGE_EVENTS} THEN ({IN_WINDOW}) IS TRUE ELSE {IN_WINDOW} END
             ORDER BY id LIMIT {PAGE_EVENTS}) AS e ORDER BY id"""
PAYLOAD = "SELECT payload::text FROM outbox.event WHERE id = %(id)s"


class LogReader:
    def __init__(self, connection: Connection, types: list[str]) -> None:
        self._connection = connection
        self._types = [like_pattern(pattern) for pattern in types or ["*"]]
        if self._query("SELECT 1 WHERE pg_is_in_recovery()"):
            raise Failure("cannot follow the log on a standby",
                          "Its snapshots do not list running transactions, so late commits would be missed. Use the primary.")
        (self._done,) = self._query(POSITION)

    def _query(self, sql: str, /, **values: object) -> list[Row]:
        with transaction(self._connection):
            return query(self._connection, sql, **values)

    def _read(self, window: Row) -> Iterator[Row]:
        while window["first"] <= window["last"] and (page := self._query(PAGE, size=MAX_PAGED_PAYLOAD, **window)):
            window = window | {"first": page[-1]["id"] + 1}
            for event in page:
                if event["payload"] is not None:
                    yield event
                elif found := self._query(PAYLOAD, id=event["id"]):
                    yield event | found[0]

    def new_events(self) -> Iterator[Row]:
        """Yields the events that have committed since the last call, in the order of their ids."""
        done, (now,) = self._done, self._query(POSITION)
        if may_be_overtaken(done, now):
            warn("retention has emptied the log while this command was stalled, so events may be missing")
        window = now | {"done": done["xmax"], "running": done["running"], "types": self._types}
        (extent,) = self._query(EXTENT, **window)
        if missing := extent["count"]:
            for event in self._read(window | extent):
                missing -= 1
                yield event
        if missing:
            warn(f"retention has removed {missing} events before they could be shown")
        self._done = now


def may_be_overtaken(done: Row, now: Row) -> bool:
    """Whether a truncation has left nothing from before the last position. Without a stall, it only ended a quiet period."""
    is_gone = done["files"] != now["files"] and (now["oldest"] is None or now["oldest"] > done["clock"])
    return bool(is_gone and now["clock"] - done["clock"] > STALL_MICROSECONDS)
