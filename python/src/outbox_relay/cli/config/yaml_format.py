"""Reads and writes YAML as a notation for JSON.

PyYAML's safe loader reads the file. Left alone, it would turn the names `no` and `1.10` into false and 1.1, let a duplicate key
win silently, and follow nesting and aliases without a limit.
"""

import re
from collections.abc import Iterable
from typing import Any

import yaml  # type: ignore[import]

from outbox_relay.cli.config.document import MAX_DEPTH, MAX_VALUES, TOO_DEEP, TOO_LARGE, Mistake
from outbox_relay.cli.json_text import Verbatim

TAG = "tag:yaml.org,2002:"
MAX_EVENTS = 2 * MAX_VALUES     # the parser also reports each key
PLAIN = "!plain"        # the tag that Loader gives to a scalar without quotes
CONSTANTS = {"": None, "~": None, "null": None, "true": True, "false": False}
NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+([eE][-+]?[0-9]+)?)?")
# YAML 1.1 and 1.2 disagree on these. As text, `paused: no` would pause a destination, with the reason "no".
AMBIGUOUS = re.compile(r"yes|no|on|off|-?[0-9]+e[-+]?[0-9]+", re.IGNORECASE)
# To YAML, the spaces and quotes of a word processor are letters, so they would silently become part of a name or a secret.
FALSE_PUNCTUATION = re.compile(r"(?:-|[\w-]+:)?[\xa0\u2000-\u200b\u202f\u2060\u3000\ufeff]|[\u2018\u201c\u201e]")
# PyYAML ends a line at these, and editors do not.
HIDDEN_LINE_BREAK = re.compile("\x85|\u2028|\u2029".encode())
# Some of PyYAML's messages end with a quotation from the file, which may be part of a secret.
QUOTATION = re.compile(r"(, but (found|got)|(?<=character)|(?<=handle)|(?<=anchor)) ['\"].*")


def mistake_at(mark: Any, message: str, *hints: str) -> Mistake:
    return Mistake(f"line {mark.line + 1}, column {mark.column + 1}: {message}", *hints)


def is_empty(event: Any) -> bool:
    return isinstance(event, yaml.ScalarEvent) and not (event.value or event.style or event.tag)


def check_notation(event: Any) -> None:
    """A secret without quotes can look like a tag or an anchor, and the loader would then drop it."""
    if getattr(event, "tag", None) not in (None, f"{TAG}str"):
        raise mistake_at(event.start_mark, "tags are not supported", "Quote text that begins with !.")
    if event.anchor and is_empty(event):
        raise mistake_at(event.start_mark, "this anchor has no value", "Quote text that begins with &.")
    if isinstance(event, yaml.ScalarEvent) and not event.style and (found := FALSE_PUNCTUATION.match(event.value)):
        raise mistake_at(event.start_mark, f"U+{ord(found[0][-1]):04X} is a typographic quote or an invisible character",
                         "Use straight quotes and plain spaces.")


def check_events(events: Iterable[Any]) -> None:
    """Runs before the loader, which recurses in C for each level of nesting, and copies what a merge key refers to.

    An alias counts as all the values of its anchor. Their number is known only where the anchor's value ends, which also
    refuses a value that contains itself.
    """
    values = 0
    sizes: dict[str | None, int] = {}
    unfinished: list[tuple[str | None, int]] = []       # the anchor of each open collection, and the values before it
    for event in events:
        if isinstance(event, yaml.CollectionEndEvent):
            anchor, before = unfinished.pop()
            sizes[anchor] = values - before
        if not isinstance(event, yaml.NodeEvent):
            continue
        check_notation(event)
        if not unfinished and is_empty(event):      # as after a final ---
            continue
        if not unfinished and values:
            raise mistake_at(event.start_mark, "a second document begins here", "Join the two, or apply each by itself.")
        if isinstance(event, yaml.CollectionStartEvent):
            unfinished.append((event.anchor, values))
        elif isinstance(event, yaml.ScalarEvent):
            sizes[event.anchor] = 1
        elif event.anchor not in sizes:
            raise mistake_at(event.start_mark, "this alias refers to no earlier value", "Quote text that begins with *.")
        values += sizes[event.anchor] if isinstance(event, yaml.AliasEvent) else 1
        if values > MAX_EVENTS:
            raise mistake_at(event.start_mark, TOO_LARGE, "Each use of an alias counts. Apply it in parts.")
        if len(unfinished) > MAX_DEPTH + 1:
            raise mistake_at(event.start_mark, TOO_DEEP)


def check_keys(mapping: Any) -> None:
    lines: dict[str, int] = {}
    for key, value in mapping.value:
        if not isinstance(key, yaml.ScalarNode):
            raise mistake_at(key.start_mark, "a key must be text", "Quote text that begins with { or [.")
        # As null, a forgotten value would remove a filter. In {secret:abc}, later errors would name the secret as a key.
        if value.tag == PLAIN and not value.value:
            raise mistake_at(key.start_mark, "this key has no value",
                             "Put a space after the colon. Quote text that has a comma, or begins with { or #.",
                             "If it is to be empty, write null or {}.")
        if key.value in lines:
            raise mistake_at(key.start_mark, f'duplicate key "{key.value[:100]}", first used in line {lines[key.value]}')
        lines[key.value] = key.start_mark.line + 1


class Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    def __init__(self, data: bytes) -> None:
        super().__init__(data)
        self._flattened: set[object] = set()

    def resolve(self, kind: type, value: str | None, implicit: Any) -> Any:
        return PLAIN if kind is yaml.ScalarNode and implicit[0] else super().resolve(kind, value, implicit)

    def flatten_mapping(self, node: Any) -> None:
        """PyYAML calls this for each use of a mapping. After the first, the merged keys would look like duplicates."""
        if node not in self._flattened:
            self._flattened.add(node)
            check_keys(node)
            node.value = [(self._as_key(key), value) for key, value in node.value]
            super().flatten_mapping(node)

    def _as_key(self, node: Any) -> Any:
        return yaml.ScalarNode(TAG + ("merge" if (node.tag, node.value) == (PLAIN, "<<") else "str"), node.value)

    def construct_plain(self, node: Any) -> object:
        if AMBIGUOUS.fullmatch(node.value):
            raise mistake_at(node.start_mark, "this value has different meanings in YAML 1.1 and 1.2",
                             "Write true, false or a plain number, or put text in quotes.")
        return Verbatim(node.value) if NUMBER.fullmatch(node.value) else CONSTANTS.get(node.value.lower(), node.value)


Loader.add_constructor(PLAIN, Loader.construct_plain)


def syntax_mistake(error: Any) -> Mistake:
    """The whole text of PyYAML's error would quote the line."""
    problem, context = (QUOTATION.sub("", text or "") for text in (error.problem, error.context))
    origin = f" ({context} at line {error.context_mark.line + 1})" if context and error.context_mark else ""
    return mistake_at(error.problem_mark, f"invalid YAML: {problem}{origin}",
                      "Indent with spaces, not tabs. Begin a comment with #, and quote text that has punctuation.")


def load(data: bytes) -> object:
    if found := HIDDEN_LINE_BREAK.search(data):
        line = data.count(b"\n", 0, found.start()) + 1
        raise Mistake(f"line {line}: U+{ord(found[0].decode()):04X} is an invisible line break", "Use ordinary line breaks.")
    try:
        check_events(yaml.parse(data, Loader))
        return next((document for document in yaml.load_all(data, Loader) if document is not None), None)
    except yaml.MarkedYAMLError as error:
        raise syntax_mistake(error) from None
    except yaml.reader.ReaderError as error:
        line = data.count(b"\n", 0, error.position) + 1
        raise Mistake(f"line {line}: {error.reason}", "Save the file as UTF-8, without control characters.") from None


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
