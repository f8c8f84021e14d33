"""Reads and writes YAML as a notation for JSON.

PyYAML parses, but the values are built here from its events. Its own loader would turn the names `no` and `1.10` into false and
1.1, let a duplicate key win silently, and nest without a limit.
"""

import re
from typing import Any

import yaml  # type: ignore[import]

from outbox_relay.cli.config.document import MAX_DEPTH, MAX_VALUES, TOO_DEEP, TOO_LARGE, Mistake
from outbox_relay.cli.json_text import Verbatim

TAG = "tag:yaml.org,2002:"
CONSTANTS = {"": None, "~": None, "null": None, "true": True, "false": False}
NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+([eE][-+]?[0-9]+)?)?")
# YAML 1.1 and 1.2 disagree on these. As text, `paused: no` would pause a destination, with the reason "no".
AMBIGUOUS = re.compile(r"yes|no|on|off|-?[0-9]+e[-+]?[0-9]+", re.IGNORECASE)
# Spaces that come along with text from the web or a word processor. To YAML they are letters.
OTHER_SPACE = r"[\xa0\u2000-\u200b\u202f\u2060\u3000]"
# In text without quotes, such a space was meant as a separator if it comes first, or after a dash or a key's colon.
MISPLACED_SPACE = re.compile(rf"^(?:-|[\w-]+:)?{OTHER_SPACE}")
# Controls, the further line breaks of YAML 1.1, a byte order mark from joined files, and indentation that was copied from the web.
STRAY = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]|^ *[\xa0\u200b\u3000]", re.MULTILINE)


def mistake_at(mark: Any, message: str, *hints: str) -> Mistake:
    return Mistake(f"line {mark.line + 1}, column {mark.column + 1}: {message}", *hints)


def invisible_character(line: int, character: str) -> Mistake:
    return Mistake(f"line {line}: invisible character U+{ord(character):04X}", "Remove it, or replace it with a space.")


def check_spaces(event: Any) -> None:
    if not event.style and (found := MISPLACED_SPACE.search(event.value)):
        raise invisible_character(event.start_mark.line + 1, found[0][-1])


def scalar(event: Any) -> object:
    check_spaces(event)
    if event.style or event.tag:
        return event.value
    if AMBIGUOUS.fullmatch(event.value):
        raise mistake_at(event.start_mark, "this value has different meanings in YAML 1.1 and 1.2",
                         "Write true, false or a plain number, or put text in quotes.")
    if event.value.startswith(("\u2018", "\u201c", "\u201e")):
        raise mistake_at(event.start_mark, "typographic quotes would become part of this value", "Use straight quotes.")
    return Verbatim(event.value) if NUMBER.fullmatch(event.value) else CONSTANTS.get(event.value.lower(), event.value)


class Builder:
    """An alias shares the value of its anchor, so it costs nothing until the Document expands it."""

    def __init__(self, text: str) -> None:
        self._events = yaml.parse(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        self._anchors: dict[str, object] = {}
        self._values = 0

    def document(self) -> object:
        content = None
        for event in self._events:
            if isinstance(event, yaml.DocumentStartEvent) and (value := self._value(next(self._events), 0)) is not None:
                if content is not None:
                    raise mistake_at(event.start_mark, "a second document begins here", "Join the two, or apply each by itself.")
                content = value
        return content

    def _count(self, event: Any, values: int) -> None:
        self._values += values
        if self._values > MAX_VALUES:
            raise mistake_at(event.start_mark, TOO_LARGE)

    def _value(self, event: Any, depth: int) -> object:
        self._count(event, 1)
        if depth > MAX_DEPTH:
            raise mistake_at(event.start_mark, TOO_DEEP)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise mistake_at(event.start_mark, "this alias refers to no earlier value", "Quote text that begins with *.")
            return self._anchors[event.anchor]
        if event.tag not in (None, f"{TAG}str"):
            raise mistake_at(event.start_mark, "tags are not supported", "Quote text that begins with !.")
        value: object
        if isinstance(event, yaml.MappingStartEvent):
            value = self._mapping(depth + 1)
        elif isinstance(event, yaml.SequenceStartEvent):
            value = self._sequence(depth + 1)
        else:
            value = scalar(event)
        if event.anchor:
            if value is None:
                raise mistake_at(event.start_mark, "this anchor has no value", "Quote text that begins with &.")
            self._anchors[event.anchor] = value
        return value

    def _sequence(self, depth: int) -> list[object]:
        items = []
        while not isinstance(event := next(self._events), yaml.SequenceEndEvent):
            items.append(self._value(event, depth))
        return items

    def _mapping(self, depth: int) -> dict[str, object]:
        members: dict[str, object] = {}
        inherited: dict[str, object] = {}
        lines: dict[str, int] = {}
        while not isinstance(key := next(self._events), yaml.MappingEndEvent):
            if not isinstance(key, yaml.ScalarEvent):
                raise mistake_at(key.start_mark, "a key must be text", "Quote text that begins with {, [ or *.")
            check_spaces(key)
            event = next(self._events)
            # As null, a forgotten value would remove a filter. In {secret:abc}, later errors would name the secret as a key.
            if event.start_mark.index == event.end_mark.index and isinstance(event, yaml.ScalarEvent):
                raise mistake_at(key.start_mark, "this key has no value",
                                 "Put a space after the colon. Quote text that has a comma, or begins with { or #.",
                                 "If it is to be empty, write null or {}.")
            if key.value in lines:
                raise mistake_at(key.start_mark, f'duplicate key "{key.value[:100]}", first used in line {lines[key.value]}')
            lines[key.value] = key.start_mark.line + 1
            if key.value == "<<" and not key.style:
                inherited = self._merge(key, self._value(event, depth))
            else:
                members[key.value] = self._value(event, depth)
        return inherited | members

    def _merge(self, key: Any, sources: object) -> dict[str, object]:
        merged: dict[str, object] = {}
        for source in reversed(sources if isinstance(sources, list) else [sources]):
            if not isinstance(source, dict):
                raise mistake_at(key.start_mark, "<< needs a mapping, or a list of mappings")
            self._count(key, len(source) + 1)
            merged |= source
        return merged


def syntax_mistake(error: Any, text: str) -> Mistake:
    """The text of PyYAML's error would quote the line."""
    mark = error.problem_mark
    line = "".join(text.split("\n", mark.line + 1)[mark.line:mark.line + 1])
    if re.match(r" *\t", line) or line[mark.column:].startswith("\t"):
        return mistake_at(mark, "YAML allows no tab here", "Indent with spaces.")
    problem = re.sub(r"(, but (found|got)|(?<=character)|(?<=handle)) ['\"].*", "", error.problem)
    context = f" {error.context} from line {error.context_mark.line + 1}" if error.context and error.context_mark else ""
    return mistake_at(mark, f"invalid YAML: {problem}{context}", "Check the indentation, and quote text that has punctuation.")


def load(text: str) -> object:
    if stray := STRAY.search(text):
        raise invisible_character(text.count("\n", 0, stray.start()) + 1, stray[0][-1])
    try:
        return Builder(text).document()
    except yaml.MarkedYAMLError as error:
        raise syntax_mistake(error, text) from None


class Dumper(yaml.SafeDumper):
    def represent_data(self, data: object) -> Any:
        if isinstance(data, Verbatim):
            return yaml.ScalarNode(TAG + ("float" if "." in data.text else "int"), data.text)
        if isinstance(data, str) and (data.lower() in CONSTANTS or NUMBER.fullmatch(data) or AMBIGUOUS.fullmatch(data)):
            return yaml.ScalarNode(f"{TAG}str", data, style="'")
        if isinstance(data, str) and "\n" in data:
            return yaml.ScalarNode(f"{TAG}str", data, style="|")
        return super().represent_data(data)


def dump(value: object) -> str:
    """Returns printable ASCII, which is safe for a terminal and the same in every locale."""
    return str(yaml.dump(value, Dumper=Dumper, width=float("inf")))
