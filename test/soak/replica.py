"""A logical replica with the tables and rules of the soak test's server. It must make the same events."""

import re
from collections import defaultdict, deque

from copies import Copy, compared, difference
from harness import replicas
from streams import Stream

# The other fields of an envelope are IDs, times and the initiator.
FIELDS = ("event_type", "key", "workspace_id", "project_id", "schema_version")
# The tables of the application all have a primary key, and those with the test's own records have none.
PUBLISHED = """
    SELECT string_agg(oid::regclass::text, ', ') FROM pg_class
     WHERE relnamespace = 'public'::regnamespace AND NOT relispartition
       AND oid IN (SELECT indrelid FROM pg_index WHERE indisprimary)"""


def subscribe(source, pg):
    """The tables must still be empty."""
    version = pg.version_number()
    # PostgreSQL 15.18 and 18.6 log this for any AFTER trigger of a partition. 15.20 has the fix, so a leak of ours shows there.
    if not 150020 <= version < 160000:
        pg.provoked += [f'{warning}: relation "{table}' for warning in ("relcache reference leak", "resource was not closed")
                        for table in ("mixed", "reloaded")]
    # From PostgreSQL 16 on, changes are applied as the table's owner by default, and forced row security does not allow that.
    options = "streaming = on, copy_data = false" + ", run_as_owner = true" * (version >= 160000)
    source.execute(f"CREATE PUBLICATION outbox FOR TABLE {source.value(PUBLISHED)} WITH (publish_via_partition_root = true)")
    pg.execute(f"CREATE SUBSCRIPTION app CONNECTION '{source.dsn()}' PUBLICATION outbox WITH ({options})")
    replicas.start_capture(source, pg)


def comparable(event):
    # A change of an ignored column takes no key lock, so the event of a concurrent change to a list may or may not show it.
    return {name: event[name] for name in FIELDS} | event["payload"] | {"data": compared(event["payload"]["data"])}


class Replica:
    """Pairs the events of both servers as they arrive, and keeps only those whose partner is still missing.

    It pairs them per row. Concurrent changes of two rows with one ordering key have no defined order at the source.
    """

    def __init__(self, pg, redis, entities, findings):
        pg.execute("SELECT outbox.drop_relay('default')")
        self._pg = pg
        self._stream = Stream(pg, redis, "replica")
        self._entities = entities
        self._findings = findings
        # A truncation belongs to no row. The copy checks its place among their events.
        self._copy = Copy("the replica", findings)
        self._unpaired = {side: defaultdict(deque) for side in ("source", "replica")}

    def expect(self, event):
        """Takes the source's events, without duplicates."""
        if event["entity_type"] in self._entities and not event["event_type"].endswith(".snapshot"):
            self._pair("source", event)

    def collect(self):
        for event in self._stream.take():
            if self._copy.apply(event):
                self._pair("replica", event)

    def _pair(self, side, event):
        row = (event["entity_type"], event["entity_id"])
        self._unpaired[side][row].append(comparable(event))
        at_source, at_replica = (rows[row] for rows in self._unpaired.values())
        if at_source and at_replica:
            found, expected = at_replica.popleft(), at_source.popleft()
            if found == expected:
                self._findings.count("equal events on the replica")
            else:
                self._findings.fault("an event on the replica differs", f"{row} {difference(found, expected)}")

    def differences(self, tables):
        """What is still wrong, by kind, given the data of all rows at the source."""
        found = {f"only the {side} has an event": [f"{row} {events[0]!r:.300}" for row, events in rows.items() if events]
                 for side, rows in self._unpaired.items()}
        found["the copy of the replica differs from the tables"] = self._copy.differences(
            {row: data for row, data in tables.items() if row[0] in self._entities})
        return found

    def check_errors(self):
        """The subscription repeats a transaction that has failed, which would hide the failure."""
        if self._pg.value("SELECT sum(apply_error_count) FROM pg_stat_subscription_stats"):
            for error in re.findall(r"logical replication.* worker ERROR: +(.*)", self._pg.log_text()) or ["none is logged"]:
                self._findings.fault("the subscription had an error", error)
