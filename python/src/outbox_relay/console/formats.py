"""Template filters. They return plain text, which Jinja then escapes."""

import json
import re
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

NOTHING = "–"
TONES = {"good": {"ok", "active", "idle", "relaying", "processed", "done"},
         "bad": {"failing", "disabled", "dead", "failed", "discarded", "dropped"},
         "quiet": {"unused", "left out", "cancelled", "gone", "unknown", "running"}}
JSON_TOKEN = re.compile(r'''"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[][{},:]|[^][{},:"\s]+''')
MAX_INDENT = 20


def number(value: float | None) -> str:
    return NOTHING if value is None else f"{value:,.0f}"


def duration(value: timedelta | None) -> str:
    if value is None:
        return NOTHING
    seconds = max(value.total_seconds(), 0)
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60), ("s", 1)):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit}"
    return f"{seconds * 1000:.0f} ms"


def moment(value: datetime | None) -> str:
    return NOTHING if value is None else f"{value:%Y-%m-%d %H:%M:%S}"


def tone(state: str) -> str:
    """The CSS class of a state. Any state that is not listed means that something waits."""
    return next((name for name, states in TONES.items() if state in states), "warning")


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def indented(payload: str) -> str:
    """Indents JSON, and returns other text as it is. json.dumps() would round numbers and drop repeated keys."""
    try:
        json.loads(payload)
    except (ValueError, RecursionError):
        return payload
    pieces, depth = [], 0
    for token in JSON_TOKEN.findall(payload):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        new_line = "\n" + "  " * min(depth, MAX_INDENT)
        if token in ("{", "[", ","):
            pieces.append(token + new_line)
        elif token in ("}", "]"):
            pieces.append(new_line + token)
        else:
            pieces.append(": " if token == ":" else token)
    return "".join(pieces)


FILTERS: dict[str, Callable[[Any], str]] = {
    "number": number, "duration": duration, "moment": moment, "tone": tone, "identifier": identifier, "indented": indented}
