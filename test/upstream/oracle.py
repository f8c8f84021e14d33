"""Rebuilds each table from its events, and compares the copy with the checkpoints of track_all.sql.

A copy is a multiset of rows, because most tables have no key. A row is its JSON text, so values are compared byte for byte.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

DECODER = json.JSONDecoder(parse_int=str, parse_float=str)


def members(text: str) -> dict[str, str]:
    """The names and values of a compact JSON object, as they are written. A json column can have spaces around its value."""
    found, start = {}, 1
    while start < len(text) - 1:
        colon = DECODER.raw_decode(text, start)[1]
        end = after_spaces(text, DECODER.raw_decode(text, after_spaces(text, colon + 1))[1])
        found[text[start:colon]] = text[colon + 1:end]
        start = end + 1
    return found


def after_spaces(text: str, position: int) -> int:
    while text[position].isspace():
        position += 1
    return position


def as_object(pairs: Iterable[tuple[str, str]]) -> str:
    return "{" + ",".join(map(":".join, pairs)) + "}"


def with_sorted_columns(row: str) -> str:
    return as_object(sorted(members(row).items()))


def rows_of(verb: str, payload: str) -> tuple[str | None, str | None]:
    """The row before and after an event."""
    if verb == "updated":
        new, previous = members(payload).values()
        return as_object((members(new) | members(previous)).items()), new
    row = payload.removeprefix('{"data":').removesuffix(',"previous_attributes":{}}')
    return row if verb == "deleted" else None, row if verb == "created" else None


@dataclass
class History:
    """A table's last checkpoint, and the verbs and payloads of its events since."""

    script: str
    rows: list[str]
    events: list[tuple[str, str]] = field(default_factory=list)

    def differences(self, rows: list[str]) -> str:
        # A partition can have its columns in another order. Sorting them for all tables would take minutes.
        return self._differences(rows, str) and self._differences(rows, with_sorted_columns)

    def _differences(self, rows: list[str], normalized: Callable[[str], str]) -> str:
        table, copy, absent = Counter(map(normalized, rows)), Counter(map(normalized, self.rows)), Counter()
        for verb, payload in self.events:
            old, new = rows_of(verb, payload)
            if verb == "truncated":
                copy.clear()
            if old:
                copy[old := normalized(old)] -= 1
                if copy[old] < 0:
                    absent[old] += 1
            if new:
                copy[normalized(new)] += 1
        kinds = {"only in the table": table - +copy, "only in the events": copy - table, "changed while absent": absent}
        return "; ".join(f"{found.total()} {kind}, such as {min(found)[:200]!a}" for kind, found in kinds.items() if found)


class Oracle:
    def __init__(self, log: Iterable[list[str]]) -> None:
        """log: entity type, event type and payload of all events, in the order of their IDs."""
        self.mismatches: list[str] = []
        self.counts: Counter[str] = Counter()
        self._histories: dict[str, History] = {}
        self._checked: set[str] = set()
        for table, kind, payload in log:
            if kind in ("baseline", "compare"):
                self._checkpoint(table, kind, json.loads(payload))
                continue
            self.counts["events"] += 1
            if table in self._histories:
                self._histories[table].events.append((kind.removeprefix("row."), payload))

    def _checkpoint(self, table: str, kind: str, checkpoint: dict) -> None:
        history = self._histories.pop(table, None)
        if (rows := checkpoint["rows"]) is None:
            return
        if history and kind == "compare":
            if differences := history.differences(rows):
                self.mismatches.append(f"{checkpoint['script'] or history.script}: table {checkpoint['table']}: {differences}")
            if history.events:
                self._count(table, Counter(verb for verb, _ in history.events), checkpoint["coalesces"])
        self._histories[table] = History(checkpoint["script"], rows)

    def _count(self, table: str, events: Counter[str], coalesces: bool) -> None:
        self._checked.add(table)
        self.counts["tables"] = len(self._checked)
        self.counts.update(events, comparisons=1, checked=events.total(), coalesced=events.total() if coalesces else 0)
