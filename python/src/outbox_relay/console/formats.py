"""Template filters. Except for labelled(), they return plain text, which Jinja then escapes."""

import json
import re
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import Any
from uuid import UUID

from markupsafe import Markup, escape

NOTHING = "–"
TONES = {"good": {"ok", "active", "idle", "relaying", "processed", "done"},
         "bad": {"failing", "disabled", "dead", "failed", "discarded", "dropped"},
         "quiet": {"unused", "left out", "replaced", "cancelled", "gone", "unknown", "running", "scheduled"}}
JSON_TOKEN = re.compile(r'''"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[][{},:]|[^][{},:"\s]+''')
MAX_INDENT = 20
NAMED_EVENT = re.compile(r"\Aevent \S+?(: | (?=is |was |has ))")
IDENTIFYING_COLUMNS = ("kind", "name", "event_id", "message_id", "finished_at", "problem", "lane", "job_id", "target", "key")


def number(value: float | None) -> str:
    return NOTHING if value is None else f"{value:,.0f}"


def short(value: float) -> str:
    """For the round numbers of an axis."""
    return next((f"{value / size:g}{unit}" for unit, size in (("G", 1e9), ("M", 1e6), ("k", 1e3)) if value >= size), f"{value:g}")


def counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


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


def age(value: datetime) -> timedelta:
    return datetime.now(timezone.utc) - value


def cause(error: str | None, length: int = 300) -> str:
    """An error without the ID that it begins with. Its end names the cause, so a long one loses its middle."""
    text = NAMED_EVENT.sub(lambda found: "" if found.group(1) == ": " else "an event ", error or "")
    return text if len(text) <= length else f"{text[:length // 3]}…{text[length // 3 - length + 1:]}"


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


def as_uuid(text: str) -> UUID | None:
    try:
        return UUID(text.strip())
    except ValueError:
        return None


def row_key(row: object) -> str:
    """What tells a row from the others when its page is refreshed."""
    return " ".join(str(row[column]) for column in IDENTIFYING_COLUMNS if column in row) if isinstance(row, dict) else ""


def labelled(cells: Markup, headings: list[str]) -> Markup:
    """Gives each cell its heading, which a narrow screen shows beside it. Values are escaped, so they contain no tag."""
    def label(cell: re.Match[str]) -> str:
        is_empty = Markup(cell.group()).striptags() in ("", NOTHING)
        return f'<td data-label="{escape(next(labels).lstrip("#"))}"{" data-empty" * is_empty}{cell.group(1)}'

    labels = iter(headings)
    return Markup(re.sub("<td(.*?</td>)", label, str(cells), flags=re.DOTALL))


FILTERS: dict[str, Callable[..., Any]] = {
    "age": age, "as_json": partial(json.dumps, ensure_ascii=False), "cause": cause,
    "counted": counted, "as_uuid": as_uuid, "row_key": row_key, "labelled": labelled, "short": short,
    "number": number, "duration": duration, "moment": moment, "tone": tone, "identifier": identifier, "indented": indented}
