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
    abs age array_agg array_length avg bool_and bool_or btrim cardinality cast ceiling char_length coalesce concat count
    current_setting date_trunc dense_rank exp extract first_value floor greatest json_object jsonb_agg jsonb_build_object
    jsonb_typeof lag last_value lead least left length ln lower lpad ltrim max md5 min mod now ntile nullif numeric
    phraseto_tsquery plainto_tsquery power random rank repeat replace reverse right round row_number rpad rtrim set_config
    setweight sign similarity sqrt statement_timestamp stddev_pop stddev_samp string_agg strpos substring sum to_jsonb
    to_tsquery to_tsvector trim ts_headline ts_rank unaccent unnest upper var_pop var_samp varchar websearch_to_tsquery
""".split())

_OPAQUE = re.compile(r"""
      "[^"]*"
    | '[^']*'
    | (?<![\w$])[Ee]'[^'\\]*(?:(?:\\.|'')[^'\\]*)*'
    | (?<![\w$])(?P<tag>\$\w*\$).*?(?:(?P=tag)|\Z)
    | (?P<comment>--[^\n]*|/\*.*?(?:\*/|\Z))
""", re.VERBOSE | re.DOTALL)
_COMMAND = re.compile(r"(?:^|;)[\s(]*(\w+)")
_CALLED = re.compile(r"(?<![\w$.])([\w$.]+)\s*\(")


def effect_of(sql: str) -> Effect:
    if ";" not in sql and sql[:6].lower() in ("insert", "update", "delete"):
        return Effect.MAY_WRITE     # a bulk statement can have megabytes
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
