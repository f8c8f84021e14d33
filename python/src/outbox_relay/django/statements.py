"""Tells from the text of a query whether it can produce events.

The answer errs towards "yes", which only costs round trips. A wrong "no" would lose the initiator.
"""

import re
from enum import Enum, auto


class Effect(Enum):
    NO_EVENTS = auto()      # a plain read, or a utility command such as VACUUM or SAVEPOINT
    MAY_WRITE = auto()
    MAY_COMMIT = auto()     # may write, but may also start or end transactions, so it must not be wrapped in one


_WRITES = {"insert", "update", "delete", "merge", "truncate", "copy", "with", "execute", "explain"}
_READS = {"select", "values"}
_ROUTINES = {"call", "do"}
_TRANSACTION_CONTROL = {"begin", "start", "commit", "end", "rollback", "abort"}

# The keywords and built-in functions that the ORM commonly puts before a parenthesis. Any other function may write.
_HARMLESS = frozenset("""
    all and any array as between by case distinct else except exists filter from group having ilike in intersect join
    lateral like not on or over row select then union using values when where
    abs array_agg avg bool_and bool_or cast ceiling char_length coalesce concat count date_trunc dense_rank extract floor
    greatest jsonb_agg jsonb_build_object least length lower max min now nullif numeric plainto_tsquery rank replace round
    row_number statement_timestamp string_agg substring sum to_tsvector trim ts_rank upper varchar
""".split())

_OPAQUE = re.compile(r"""
      "[^"]*"
    | '[^']*'
    | (?<![\w$])[Ee]'(?:[^'\\]|\\.|'')*'
    | (?<![\w$])(?P<tag>\$\w*\$).*?(?:(?P=tag)|\Z)
    | (?P<comment>--[^\n]*|/\*.*?(?:\*/|\Z))
""", re.VERBOSE | re.DOTALL)
_COMMAND = re.compile(r"(?:^|;)[\s(]*(\w+)")
_CALLED = re.compile(r"(?<![\w$.])([\w$.]+)\s*\(")


def effect_of(sql: str) -> Effect:
    # Quoted text becomes a placeholder, so that "name"(...) still counts as a call.
    code = _OPAQUE.sub(lambda match: " " if match["comment"] else "_", sql).lower()
    if "*/" in code:
        return Effect.MAY_COMMIT    # the rest of a nested comment, which hides the command
    commands = set(_COMMAND.findall(code))
    if commands & _ROUTINES:
        return Effect.MAY_COMMIT
    if commands & _WRITES or commands & _READS and not _HARMLESS.issuperset(_CALLED.findall(code)):
        return Effect.MAY_COMMIT if commands & _TRANSACTION_CONTROL else Effect.MAY_WRITE
    return Effect.NO_EVENTS
