"""The copy of the tables that a consumer rebuilds from its events.

A later event would hide a lost or wrong one from a comparison at the end. So each event must also continue from the copy's state.
"""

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


class Copy:
    def __init__(self, name, findings, exactly_once=False):
        self.name = name
        self.changes = set()        # the IDs of the events, without the snapshots of backfills
        self.snapshots = set()
        self._rows = {}
        self._findings = findings
        self._exactly_once = exactly_once

    def apply(self, event):
        verb = event["event_type"].rpartition(".")[2]
        seen = self.snapshots if verb == "snapshot" else self.changes
        if int(event["id"]) in seen:
            self._findings.count("duplicates")
            if self._exactly_once:
                self._findings.fault(f"{self.name} handled an event twice", event["event_id"])
            return
        seen.add(int(event["id"]))
        key = (event["entity_type"], event["entity_id"])
        data = compared(event["payload"]["data"])
        before = self._rows.pop(key, None)
        # Restoring a row and deleting it again in one transaction coalesces into an update of a row that stays deleted.
        if verb not in DELETING and data["deleted_at"] is None:
            self._rows[key] = data
        if problem := self._break_in_history(verb, before, data, compared(event["payload"]["previous_attributes"])):
            self._findings.fault(f"an event does not continue the copy of {self.name}",
                                 f"before {event['event_type']} {event['id']}, {key} {problem}")

    @staticmethod
    def _break_in_history(verb, before, data, previous):
        if verb in DELETING:
            return "is missing" if before is None else None
        was_deleted = (data | previous)["deleted_at"] is not None
        expected = None if verb in CREATING or was_deleted else data | previous
        return difference(before, expected) if before != expected else None

    def differences(self, tables):
        """Compares the copy with the data of all rows, by entity type and ID."""
        expected = {key: compared(data) for key, data in tables.items()}
        return [f"{key} {difference(self._rows.get(key), expected.get(key))}" for key in sorted(self._rows.keys() | expected.keys())
                if self._rows.get(key) != expected.get(key)]
