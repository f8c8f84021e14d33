"""Follows the events of the SQL edition, which a puller moves to the table of kept events and deletes at its own pace.

No snapshot shows a row that came and went between two polls, and holding up the puller would delay production's events. So
this reader accounts for every ID that the sequence gives out: it shows the event once, or reports the ID as missed.
"""

from collections.abc import Iterator

from outbox_relay.admin.calls import EVENT_COLUMNS, like_pattern
from outbox_relay.admin.session import Connection, Row
from outbox_relay.cli.database import query, transaction
from outbox_relay.cli.exits import Failure
from outbox_relay.cli.output import warn

PAGE_EVENTS = 200

POSITION = """
    SELECT last_value - (NOT is_called)::int AS last_id, pg_relation_filenode(tableoid) AS file,
           (SELECT coalesce(max(pull_order), 0) FROM outbox.sql_edition_kept) AS last_kept
      FROM outbox.sql_edition_event_id_seq"""
# A transaction that has taken an ID holds this lock until it ends. PREPARE TRANSACTION changes the holder's name.
WRITERS = """
    SELECT CASE WHEN pid IS NULL THEN 'prepared' ELSE virtualtransaction END AS name
      FROM pg_locks JOIN pg_database AS d ON d.oid = database
     WHERE datname = current_database() AND relation = 'outbox.sql_edition_event_id_seq'::regclass AND mode = 'RowExclusiveLock'"""
COLUMNS = f"{EVENT_COLUMNS}, ordering_key, schema_version, headers, payload"
# One snapshot covers both tables. Kept events are the older ones, so the waiting ones follow only after the last of them.
PAGE = f"""
    WITH kept AS (SELECT pull_order, {COLUMNS} FROM outbox.sql_edition_kept
                   WHERE pull_order > %(last_kept)s ORDER BY pull_order LIMIT {PAGE_EVENTS}),
         waiting AS (SELECT NULL::bigint, e.* FROM unnest(%(unseen)s::int8multirange) AS ids,
                            LATERAL (SELECT {COLUMNS} FROM outbox.event WHERE id >= lower(ids) AND id < upper(ids)
                                      ORDER BY id LIMIT {PAGE_EVENTS}) AS e
                      WHERE (SELECT count(*) FROM kept) < {PAGE_EVENTS} ORDER BY id LIMIT {PAGE_EVENTS})
    SELECT pull_order, {EVENT_COLUMNS}, ordering_key, schema_version, headers::text,
           CASE WHEN id <@ %(unseen)s::int8multirange AND event_type LIKE ANY (%(types)s::text[]) THEN payload::text END AS payload
      FROM (TABLE kept UNION ALL TABLE waiting) AS e ORDER BY pull_order, id"""
WITHOUT_SEEN = """
    SELECT (%(unseen)s::int8multirange - range_agg(int8range(id, id + 1)))::text AS unseen FROM unnest(%(ids)s::bigint[]) AS id"""
# outbox.lift_ids() makes the sequence jump over the range that contains this number.
WITHOUT_MISSED = """
    SELECT (unseen - settled)::text AS unseen,
           (SELECT sum(upper(ids) - lower(ids)) FROM unnest(unseen * settled) AS ids WHERE NOT ids @> 1000000000000000) AS missed
      FROM (VALUES (%(unseen)s::int8multirange, int8multirange(int8range(NULL, %(last_id)s, '(]')))) AS v (unseen, settled)"""


def ids_after(last_id: int) -> str:
    return f"{{({last_id},{2 ** 63 - 1})}}"


class SourceReader:
    def __init__(self, connection: Connection, types: list[str]) -> None:
        self._connection = connection
        self._types = [like_pattern(pattern) for pattern in types or ["*"]]
        if self._query("SELECT 1 WHERE pg_is_in_recovery()"):
            raise Failure("cannot follow the events on a standby", "It cannot tell which events were missed. Use the primary.")
        (now,) = self._query(POSITION)
        self._file = now["file"]
        self._last_id, self._last_kept, self._unseen = now["last_id"], now["last_kept"], ids_after(now["last_id"])
        # The IDs up to _settled_id are accounted for. Those up to _awaited_id will be once the _awaited writers have ended.
        self._settled_id = self._awaited_id = self._last_id
        self._awaited: set[str] = set()

    def _query(self, sql: str, /, **values: object) -> list[Row]:
        with transaction(self._connection):
            return query(self._connection, sql, **values)

    def _read(self) -> Iterator[Row]:
        while page := self._query(PAGE, last_kept=self._last_kept, unseen=self._unseen, types=self._types):
            self._unseen = self._query(WITHOUT_SEEN, unseen=self._unseen, ids=[event["id"] for event in page])[0]["unseen"]
            for event in page:
                self._last_kept = event.pop("pull_order") or self._last_kept
                if event["payload"] is not None:
                    yield event
            if len(page) < PAGE_EVENTS:
                return

    def _settle(self, last_id: int) -> None:
        (rest,) = self._query(WITHOUT_MISSED, unseen=self._unseen, last_id=last_id)
        self._unseen, self._settled_id = rest["unseen"], last_id
        if rest["missed"]:
            warn(f"{rest['missed']} events of any type were rolled back, or were deleted before they could be shown")

    def new_events(self) -> Iterator[Row]:
        """Yields the events that have committed since the last call. The writers are listed first: one that has ended by then
        has left all of its events for the read."""
        (now,) = self._query(POSITION)
        last_id = now["last_id"]
        if last_id < self._last_id or now["file"] != self._file:      # the sequence was restarted
            self._unseen, self._settled_id, self._awaited_id = ids_after(0), 0, 0
        self._last_id, self._file = last_id, now["file"]
        if last_id == self._settled_id:
            return
        writers = {row["name"] for row in self._query(WRITERS)}
        yield from self._read()
        if not writers & self._awaited:
            self._settle(self._awaited_id if writers else last_id)
            self._awaited_id, self._awaited = last_id, writers | {"prepared"}
