"""Writes what the checks have found as a script for psql: the list in comments, and then one transaction.

Any role can choose the names that it contains, and a superuser runs it. So no name may end a comment or a quotation.
"""

import re
from itertools import groupby
from operator import itemgetter
from textwrap import wrap
from urllib.parse import quote

from outbox_relay.admin.session import Row
from outbox_relay.cli.output import BEYOND_PLAIN_ASCII, printable
from outbox_relay.cli.upgrade.checks import CHECKS, OF_SQL_EDITION

UPDATE = "ALTER EXTENSION outbox_relay UPDATE"
UPDATE_OF_SQL_EDITION = "\\set sql_edition `outbox-relay sql-edition`\n:sql_edition"
EXPLANATIONS = {check.name: check.explanation for check in (*CHECKS, *OF_SQL_EDITION)}
# What format() makes of %I and %L.
QUOTED = re.compile(r"""(?:"[^"]*")+|E?(?:'[^']*')+""")


def escape_quoted(found: re.Match[str]) -> str:
    text = found[0]
    if not BEYOND_PLAIN_ASCII.search(text):
        return text
    if text.startswith('"'):
        return "U&" + BEYOND_PLAIN_ASCII.sub(lambda character: f"\\+{ord(character[0]):06X}", text.replace("\\", "\\\\"))
    # A literal that has a backslash is an escape string already.
    return "E" + BEYOND_PLAIN_ASCII.sub(lambda character: f"\\U{ord(character[0]):08X}", text.removeprefix("E"))


def in_plain_ascii(statement: str) -> str:
    """The same statement on one line, safe for a terminal, and with the same meaning in every client encoding."""
    return QUOTED.sub(escape_quoted, statement)


def transaction(first: list[str], items: list[Row], lock_timeout: float) -> str | None:
    """Those statements, and then the ones that keep the items. None if there are neither."""
    statements = [*first, *dict.fromkeys(in_plain_ascii(item["keep"]) for item in items if item["keep"])]
    if not statements:
        return None
    limit = f"SET LOCAL lock_timeout = '{round(lock_timeout * 1000)}ms'"
    return "\n".join(f"{statement};" for statement in ("BEGIN", limit, *statements, "COMMIT"))


def connect(database: str) -> str:
    """psql would read some names as connection strings, and a line break would end the command. A URL can hold any name."""
    return f"\\connect -reuse-previous=on postgresql:///{quote(database, safe='')}"


def report(result: Row, connects: bool) -> str:
    version = f", version {result['to']}" if result["to"] else ""
    comments = [f'Database "{result["database"]}"{version}: {result["result"]}']
    for name, items in groupby(result["items"], key=itemgetter("check")):
        comments += ["", *wrap(EXPLANATIONS[name], 100), *(f"  {item['object']}: {item['advice']}" for item in items)]
    lines = [f"-- {printable(comment)}".rstrip() for comment in comments]
    if result["sql"]:
        lines += ["", *([connect(result["database"])] if connects else []), result["sql"]]
    return "\n".join(lines) + "\n"
