"""Reads a configuration file, in the encodings and with the line ends that editors and shells save."""

import codecs
import json
import re

from outbox_relay.cli.config import yaml_format
from outbox_relay.cli.config.document import MAX_SIZE, TOO_DEEP, TOO_LARGE, Mistake, Repeated
from outbox_relay.cli.json_text import Verbatim

# The mark of UTF-32 begins with that of UTF-16, which Windows PowerShell writes for `>`.
ENCODINGS = {codecs.BOM_UTF32_LE: "UTF-32", codecs.BOM_UTF32_BE: "UTF-32",
             codecs.BOM_UTF16_LE: "UTF-16", codecs.BOM_UTF16_BE: "UTF-16", b"": "UTF-8"}
LINE_END = re.compile(r"\r\n?|\n")
FENCE = re.compile(r"^(?:```|~~~).*", re.MULTILINE)
COMMENT = re.compile(r"^[ \t]*(?://.*|/\*(?:(?!/\*)[\s\S])*?\*/)", re.MULTILINE)
SPACE = re.compile(rf"(?<![\w.]){yaml_format.OTHER_SPACE}")


def read(name: str) -> bytes:
    try:
        with open(0 if name == "-" else name, "rb", closefd=name != "-") as file:
            data = file.read(MAX_SIZE + 1)
    except OSError as error:
        raise Mistake(f"cannot read the file: {error.strerror}") from None
    if len(data) > MAX_SIZE:
        raise Mistake(TOO_LARGE, "Apply it in parts.")
    return data


def decode(data: bytes) -> str:
    encoding = next(name for mark, name in ENCODINGS.items() if data.startswith(mark))
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = len(LINE_END.findall(data[:error.start].decode(encoding, "replace"))) + 1
        raise Mistake(f"line {line}: the text is not valid {encoding}", "Save the file as UTF-8.") from None
    if "\0" in text:
        raise Mistake("the file has NUL bytes, as in UTF-16 without a byte order mark", "Save the file as UTF-8.")
    return LINE_END.sub("\n", text.lstrip("\ufeff"))


def mark_repeated(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members: dict[str, object] = {}
    for key, value in pairs:
        members[key] = Repeated() if key in members else value
    return members


def parse(text: str, name: str) -> object:
    """JSON has its own parser, because YAML's refuses some of it, such as escaped emoji."""
    if text.lstrip().startswith("{"):
        try:
            return json.loads(text, object_pairs_hook=mark_repeated, parse_int=Verbatim, parse_float=Verbatim)
        except RecursionError:
            raise Mistake(TOO_DEEP) from None
        except json.JSONDecodeError as error:
            if not name.lower().endswith((".yaml", ".yml")):
                raise Mistake(f"line {error.lineno}, column {error.colno}: invalid JSON: {error.msg}",
                              "JSON needs straight double quotes, and allows no comments or trailing commas.") from None
    return yaml_format.load(text)


def has_sections(text: str, name: str) -> bool:
    try:
        return isinstance(parse(text, name), dict)
    except Mistake:
        return False


def refuse_foreign_syntax(text: str, name: str) -> None:
    """For a file that is not valid. A parser stumbles over such syntax only later, and blames something else.

    A value may contain the same characters, so they count as the cause only if the file is valid without them.
    """
    def line_of(found: re.Match[str]) -> int:
        return text.count("\n", 0, found.start()) + 1

    if (fence := FENCE.search(text)) and any(has_sections(part, name) for part in FENCE.split(text, 2)[:2]):
        raise Mistake(f"line {line_of(fence)}: this is a Markdown code fence", "Keep only the lines inside the fence.")
    if (comment := COMMENT.search(text)) and has_sections(COMMENT.sub("", text), name):
        raise Mistake(f"line {line_of(comment)}: neither JSON nor YAML has such comments", "Remove it. In YAML, use # instead.")
    if (space := SPACE.search(text)) and has_sections(SPACE.sub(" ", text), name):
        raise yaml_format.invisible_character(line_of(space), space[0])


def load(name: str) -> object:
    text = decode(read(name))
    try:
        content = parse(text, name)
    except Mistake:
        refuse_foreign_syntax(text, name)
        raise
    if not isinstance(content, dict):
        refuse_foreign_syntax(text, name)
    return content
