"""A parsed configuration of either format: its limits, its environment variables and its secrets."""

import os
import re

from outbox_relay.cli.json_text import Verbatim

MAX_MEGABYTES = 8
MAX_SIZE = MAX_MEGABYTES * 1024 * 1024
MAX_VALUES = 500_000
MAX_DEPTH = 100
TOO_LARGE = f"the configuration has more than {MAX_MEGABYTES} MB or {MAX_VALUES:,} values"
TOO_DEEP = f"the configuration is nested more than {MAX_DEPTH} levels deep"

VARIABLE = re.compile(r"\$\$\{|\$\{(?:([A-Za-z_][A-Za-z0-9_]*)\})?")
# As a shell or Kubernetes would write it. Taken literally, it would become a secret that anyone can guess.
OTHER_VARIABLE = re.compile(r"(\w+ )?\$\(?[A-Z_][A-Z0-9_]*\)?")
NOT_TEXT = re.compile(r"[\x00\ud800-\udfff]")
SECRET_KEYS = {"url", "secret", "old_secret", "headers", "auth", "command", "credentials_command", "password", "sslpassword"}
QUOTED = re.compile(r'(?<!\w)".*?(?:"(?=[\s:,.;]|$)|$)', re.DOTALL)
WORD = re.compile(r"\w{4,}")

Place = tuple[str, ...]


class Mistake(Exception):
    """Its arguments are a message and hints. They never quote a value, because any may be a secret."""


class Repeated:
    """Stands for the value of a key that a JSON object has twice. The parser does not know the object's place."""


def mistake_at(place: Place, message: str, *hints: str) -> Mistake:
    return Mistake(f"{'.'.join(key[:100] for key in place[:10]) or 'top level'}: {message}", *hints)


class Document:
    def __init__(self, parsed: object) -> None:
        if not isinstance(parsed, dict):
            raise Mistake('the file has no sections, such as "webhooks"', "outbox-relay config export shows the format.")
        self._size = self._values = 0
        self._names: set[str] = set()       # the words of keys, which tell the place of a mistake
        self._secrets: set[str] = set()
        self.content = self._expand(parsed, ())

    def _count(self, text: str, place: Place) -> str:
        """Aliases and variables count each time that they are used, because a small file can multiply them."""
        self._size += len(text)
        if self._size > MAX_SIZE or self._values > MAX_VALUES:
            raise mistake_at(place, TOO_LARGE, "Each use of an alias or variable counts. Apply it in parts.")
        if NOT_TEXT.search(text):
            raise mistake_at(place, "the text has a NUL character, or is not valid Unicode")
        return text

    def _expand(self, value: object, place: Place) -> object:
        self._values += 1
        self._count(value.text if isinstance(value, Verbatim) else "", place)
        if len(place) > MAX_DEPTH:
            raise mistake_at(place, TOO_DEEP)
        match value:
            case dict():
                self._names.update(WORD.findall(" ".join(value)))
                if place[:1] != ("schemas",) and any("${" in key for key in value):
                    raise mistake_at(place, "a key cannot contain a variable")
                return {self._count(key, place): self._expand(member, (*place, key)) for key, member in value.items()}
            case list():
                return [self._expand(item, (*place, str(index))) for index, item in enumerate(value)]
            case str():
                return self._expand_text(value, place)
            case Repeated():
                raise mistake_at(place, "duplicate key")
            case float():
                raise mistake_at(place, "JSON has no NaN or Infinity")
        return value

    def _expand_text(self, given: str, place: Place) -> str:
        options = () if place[0] == "schemas" else place[1:] if place[0] == "archive" else place[2:]
        is_secret = not SECRET_KEYS.isdisjoint(options)
        if is_secret and place[0] == "webhooks" and OTHER_VARIABLE.fullmatch(given):
            raise mistake_at(place, "this looks like a variable without its braces",
                             "Write ${NAME}. To use this very text, pass it in a variable.")
        text = VARIABLE.sub(lambda found: self._variable(found, place), self._count(given, place))
        if text != given and options == ("paused",) and text != "false" and text.lower() in ("false", "no", "off", "0"):
            raise mistake_at(place, "this text would be the reason of a pause", "Set the variable to false, in lower case.")
        if text != given or text and is_secret:
            self._secrets.add(text)
        return text

    def _variable(self, found: re.Match[str], place: Place) -> str:
        if found[0] == "$${":
            return "${"
        if not found[1]:
            raise mistake_at(place, "invalid reference to a variable", "Write ${NAME}, or $${ for a literal ${.")
        # Deployment tools often pass a missing secret as an empty variable.
        if not (value := os.environ.get(found[1])):
            raise mistake_at(place, f"the environment variable {found[1]} is not set, or is empty",
                             "Export it, or write $${ for a literal ${.")
        self._secrets.add(value)
        return self._count(value, place)

    def redact(self, message: str) -> str:
        """The server quotes invalid values, whole or in part, and cannot know which of them came from the environment."""
        def hide_part(found: re.Match[str]) -> str:
            is_secret = found[0] not in self._names and any(found[0].lower() in secret.lower() for secret in self._secrets)
            return "***" if is_secret else found[0]

        for secret in sorted((secret for secret in self._secrets if secret in message), key=len, reverse=True):
            # A value such as 1 must not be cut out of other words and numbers.
            message = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", "***", message)
        return QUOTED.sub(lambda quoted: WORD.sub(hide_part, quoted[0]), message)


def escape_variables(value: object) -> object:
    """Returns what a Document expands to this value."""
    if isinstance(value, dict):
        return {key: escape_variables(member) for key, member in value.items()}
    if isinstance(value, list):
        return [escape_variables(item) for item in value]
    return value.replace("${", "$${") if isinstance(value, str) else value
