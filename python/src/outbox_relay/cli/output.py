"""Prints results and messages. Names, payloads and errors are users' text, so none reaches the terminal unescaped."""

import json
import re
import sys
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

from outbox_relay.cli.json_text import Verbatim, to_json

BEYOND_PLAIN_ASCII = re.compile(r"[^ -~]")
# A connection string in the wrong place of the command line is quoted in the error.
PASSWORD = re.compile(r"(://[^:/\s]*:)\S*(?=@)|(password\s*=).*")
MAX_PADDING = 40


def escape(character: re.Match[str]) -> str:
    return json.dumps(character[0])[1:-1]


def printable(text: str) -> str:
    """Escapes line breaks, C0 and C1 controls, and invisible characters such as those that reverse the direction of text."""
    return BEYOND_PLAIN_ASCII.sub(lambda found: found[0] if found[0].isprintable() else escape(found), text)


def warn(*lines: str) -> None:
    print("outbox-relay:", "\n  ".join(PASSWORD.sub(r"\1\2***", printable(line)) for line in lines), file=sys.stderr)


def print_json(value: object) -> None:
    """Prints only ASCII, so that the result is the same in every locale."""
    print(BEYOND_PLAIN_ASCII.sub(escape, to_json(value)))


def cell(value: object) -> str:
    match value:
        case None:
            return "-"
        case datetime():
            return f"{value:%Y-%m-%dT%H:%M:%SZ}"
        case timedelta():
            return str(timedelta(seconds=max(round(value.total_seconds()), 0)))
        case list():
            return ", ".join(map(cell, value))
        case Verbatim():
            return printable(to_json(value))
    return printable(str(value))


def print_table(rows: Sequence[Mapping[str, object]]) -> None:
    """Leaves out the columns that have no value."""
    if not rows:
        return
    columns = [name for name in rows[0] if any(row[name] is not None for row in rows)]
    lines = [[name.upper() for name in columns], *([cell(row[name]) for name in columns] for row in rows)]
    widths = [min(max(map(len, texts)), MAX_PADDING) for texts in zip(*lines)]
    for line in lines:
        print("  ".join(text.ljust(width) for text, width in zip(line, widths)).rstrip())


def print_rows(rows: Sequence[Mapping[str, object]], as_json: bool) -> None:
    if as_json:
        print_json(rows)
    else:
        print_table(rows)
