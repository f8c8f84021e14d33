"""Writes JSON without rounding its numbers, which json.dumps() cannot do."""

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from uuid import UUID


@dataclass(frozen=True, slots=True)
class Verbatim:
    """A number or a payload that is JSON already."""

    text: str


def to_json(value: object) -> str:
    """Returns one line."""
    match value:
        case dict():
            return "{" + ", ".join(f"{to_json(key)}: {to_json(member)}" for key, member in value.items()) + "}"
        case list():
            return "[" + ", ".join(map(to_json, value)) + "]"
        case Verbatim():
            # JSON has these characters only between its tokens.
            return value.text.replace("\n", " ").replace("\r", " ").replace("\t", " ")
        case datetime():
            return f'"{value.isoformat()}"'
        case timedelta():
            return str(value.total_seconds())
        case UUID():
            return f'"{value}"'
    return json.dumps(value, ensure_ascii=False)
