"""Reads a configuration file. The parsers get its bytes, and deal with the encoding and the line ends."""

import json

from outbox_relay.cli.config import yaml_format
from outbox_relay.cli.config.document import MAX_SIZE, TOO_DEEP, TOO_LARGE, Mistake, Repeated
from outbox_relay.cli.json_text import Verbatim


def read(name: str) -> bytes:
    try:
        with open(0 if name == "-" else name, "rb", closefd=name != "-") as file:
            data = file.read(MAX_SIZE + 1)
    except OSError as error:
        raise Mistake(f"cannot read the file: {error.strerror}") from None
    if len(data) > MAX_SIZE:
        raise Mistake(TOO_LARGE, "Apply it in parts.")
    return data


def mark_repeated(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members: dict[str, object] = {}
    for key, value in pairs:
        members[key] = Repeated() if key in members else value
    return members


def parse(data: bytes, name: str) -> object:
    """JSON has its own parser, because YAML's refuses some of it, such as escaped emoji."""
    try:
        return json.loads(data, object_pairs_hook=mark_repeated, parse_int=Verbatim, parse_float=Verbatim)
    except json.JSONDecodeError as error:
        # Broken JSON can be valid YAML with another meaning: in {"a": 1 /* note */}, the comment would be part of the value.
        if name.endswith(".json") or (error.doc.lstrip().startswith("{") and not name.endswith((".yaml", ".yml"))):
            raise Mistake(f"line {error.lineno}, column {error.colno}: invalid JSON: {error.msg}",
                          "JSON needs straight double quotes and plain spaces, and has no comments or trailing commas.") from None
    return yaml_format.load(data)


def load(name: str) -> object:
    try:
        return parse(read(name), name.lower())
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise Mistake(f"line {line}: the text is not valid {error.encoding.upper()}", "Save the file as UTF-8.") from None
    except RecursionError:
        raise Mistake(TOO_DEEP) from None
