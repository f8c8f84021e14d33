"""The copy of the tables that a consumer rebuilds from its events.

A later event would hide a lost or wrong one from a comparison at the end. So each event must also continue from the copy's state.

The event of a TRUNCATE has no key, and can arrive before or after its neighbors. Only the IDs tell which rows it has removed.
"""

import bisect
import json
import threading
from collections import defaultdict

from tracked_tables import RELOADED

CREATING = {"created", "added"}
DELETING = {"deleted", "removed"}
# Some rules ignore changes of these columns, so a copy may have an older value. created_at changes when one transaction
# deletes a row and inserts it again, which coalesces into an update.
IGNORED = {"created_at", "updated_at"}


def compared(data):
    return {name: value for name, value in data.items() if name not in IGNORED}


def difference(found, expected):
    if found is None or expected is None:
        return "is missing" if found is None else "should not exist"
    names = sorted(name for name in found.keys() | expected.keys() if found.get(name, ...) != expected.get(name, ...))
    return ", ".join(f"has {name} = {found.get(name)!r:.200} instead of {expected.get(name)!r:.200}" for name in names)


def differing_rows(rows, expected):
    return [f"{key} {difference(rows.get(key), expected.get(key))}" for key in sorted(rows.keys() | expected.keys())
            if rows.get(key) != expected.get(key)]


class Copy:
    def __init__(self, name, findings, exactly_once=False):
        self.name = name
        self.changes = set()        # the IDs of the events, without the snapshots of backfills
        self.snapshots = set()
        self.reminders = []         # the payloads of scheduled events
        self._rows = {}             # the ID of the last event, and the data
        self._truncations = defaultdict(list)
        self._gaps = []             # between two events of a row in a reloaded table: their IDs, and whether the row vanished
        self._findings = findings
        self._exactly_once = exactly_once

    def apply(self, event):
        """Returns false for a duplicate."""
        number, verb = int(event["id"]), event["event_type"].rpartition(".")[2]
        seen = self.snapshots if verb == "snapshot" else self.changes
        if number in seen:
            self._findings.count("duplicates")
            if self._exactly_once:
                self._findings.fault(f"{self.name} handled an event twice", event["event_id"])
            return False
        seen.add(number)
        if verb == "due":
            self.reminders.append(event["payload"])
        elif verb == "truncated":
            bisect.insort(self._truncations[event["entity_type"]], number)
        else:
            self._change_row(event, number, verb)
        return True

    def _change_row(self, event, number, verb):
        key = (event["entity_type"], event["entity_id"])
        data = compared(event["payload"]["data"])
        old = data | compared(event["payload"]["previous_attributes"])
        last, before = self._rows.pop(key, (None, None))
        # Restoring a row and deleting it again in one transaction coalesces into an update of a row that stays deleted.
        if verb not in DELETING and data["deleted_at"] is None:
            self._rows[key] = number, data
        expects_row = verb in DELETING or (verb not in CREATING and old["deleted_at"] is None)
        if before is not None and key[0] in RELOADED:
            self._gaps.append((key, last, number, not expects_row))
            before = before if expects_row else None
        if verb in DELETING:
            problem = "is missing" if before is None else None
        else:
            expected = old if expects_row else None
            problem = difference(before, expected) if before != expected else None
        if problem:
            self._findings.fault(f"an event does not continue the copy of {self.name}",
                                 f"before {event['event_type']} {number}, {key} {problem}")

    def _is_truncated(self, key, after, before=float("inf")):
        numbers = self._truncations[key[0]]
        return bisect.bisect(numbers, after) < bisect.bisect(numbers, before)

    def differences(self, tables):
        """Compares the copy with the data of all rows, by entity type and ID."""
        expected = {key: compared(data) for key, data in tables.items()}
        rows = {key: data for key, (last, data) in self._rows.items() if not self._is_truncated(key, last)}
        misplaced = [f"{key} {'has no' if vanished else 'outlives a'} truncation between the events {first} and {second}"
                     for key, first, second, vanished in self._gaps if self._is_truncated(key, first, second) != vanished]
        return misplaced + differing_rows(rows, expected)


class MirrorCopy:
    """Applies the reloaded tables' events as they arrive, a TRUNCATE too. It refuses some once, so that they may be replaced."""

    def __init__(self):
        self._rows, self._refused, self._applied = {}, set(), set()
        self._lock = threading.Lock()

    def answer(self, request):
        event = request.json
        with self._lock:
            refuses = int(event["id"]) % 11 == 0 and event["id"] not in self._refused
            if not refuses and event["id"] not in self._applied:
                self._apply(event)
            (self._refused if refuses else self._applied).add(event["id"])
        return 200, {}, json.dumps({"items": [{"status": 500 if refuses else 200}]}).encode()

    def _apply(self, event):
        key, verb, data = (event["entity_type"], event["entity_id"]), event["event_type"].split(".")[-1], event["payload"]["data"]
        if verb == "truncated":
            self._rows = {other: row for other, row in self._rows.items() if other[0] != key[0]}
        elif verb in DELETING or data["deleted_at"] is not None:
            self._rows.pop(key, None)
        else:
            self._rows[key] = compared(data)

    def differences(self, tables):
        expected = {key: compared(data) for key, data in tables.items() if key[0] in RELOADED}
        with self._lock:
            return differing_rows(self._rows, expected)
