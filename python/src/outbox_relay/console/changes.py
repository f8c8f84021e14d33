"""Compares the two parts of an update's payload: `previous_attributes`, and the same fields of `data`."""

import json
from dataclasses import dataclass
from os.path import commonprefix
from typing import Any

MAX_CHANGES = 200
MAX_VALUE = 300     # characters
CONTEXT = 40        # characters that stay before the first difference of two long values


class Number(str):
    """A number as it is written. A float would round it."""


@dataclass(frozen=True)
class Change:
    field: str
    before: str | None      # None: the list only got new items
    after: str | None       # None: the list only lost items, or `data` lacks the field
    is_of_items: bool = False       # both values are lists, and these are the items that were removed and added


def shown(value: Any) -> str:
    if isinstance(value, Number):
        return str(value)
    if isinstance(value, list):
        return f"[{', '.join(map(shown, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{shown(name)}: {shown(member)}" for name, member in value.items()) + "}"
    return printable(json.dumps(value, ensure_ascii=False))


def printable(text: str) -> str:
    """JSON can escape half of a surrogate pair, which UTF-8 cannot encode."""
    return text.encode(errors="backslashreplace").decode()


def excerpt(text: str, start: int = 0) -> str:
    return "…" * (start > 0) + text[start:start + MAX_VALUE] + "…" * (len(text) > start + MAX_VALUE)


def items_only_in(items: list[Any], others: list[Any]) -> str | None:
    known = set(map(shown, others))
    return excerpt(", ".join(item for item in map(shown, items) if item not in known)) or None


def compare(field: str, before: Any, data: dict[str, Any]) -> Change:
    name = excerpt(printable(field))
    if field not in data:
        return Change(name, excerpt(shown(before)), None)
    after = data[field]
    if isinstance(before, list) and isinstance(after, list):
        removed, added = items_only_in(before, after), items_only_in(after, before)
        if removed or added:
            return Change(name, removed, added, is_of_items=True)
    old, new = shown(before), shown(after)
    start = max(len(commonprefix([old, new])) - CONTEXT, 0) if max(len(old), len(new)) > MAX_VALUE else 0
    return Change(name, excerpt(old, start), excerpt(new, start))


def changes_in(payload: str | None) -> list[Change]:
    """Empty for any other payload, also one that is cut off or too deeply nested."""
    try:
        match json.loads(payload or "null", parse_float=Number, parse_int=Number):
            case {"data": dict(data), "previous_attributes": dict(previous)}:
                return [compare(field, before, data) for field, before in list(previous.items())[:MAX_CHANGES]]
    except (ValueError, RecursionError):
        pass
    return []
