"""Random SQL that is full of tags, with the server's lexer as the judge of which ones are comments.

A tag is inside a value or a name if the result shows it. It is inside a line comment if a comment with a line break and a stray
bracket is an error in its place, and inside another block comment if a bare bracket is none.
"""

import random
from collections import Counter

import psycopg

TAG = "/*user_id='7'*/"
# Between the quotes of the tag, this is an operator. The tag can therefore also span two strings.
SPLIT_TAG = "/*user_id='||'*/"
NOISE = ("'", "''", "\\", "\\'", "\\\\", '"', '""', "$", "$$", "$a$", "$A$", "$1", "/*", "*/", "/", "*", "-", "--", "\n", "\r",
         "'\n'", "' --'\n '", " ", "\f", "e", "é", ";", ",")
QUOTES = (("'", "'"), ("E'", "'"), ("e'", "'"), ("N'", "'"), ("U&'", "'"), ("name'", "'"), ("E''\n'", "'"), ("$$", "$$"),
          ("$a$", "$a$"), ("$é1$", "$é1$"), ('1 AS "', '"'), ('1 AS U&"', '"'), ("1 AS a$a$", ""), ("1 AS é$$", ""),
          ("1/*", "*/"), ("1*/*/*", "*/*/1"), ("1+--", "\n1"), ("B'1'", ""), ("x'1'", ""), ("1e1", ""))


def _select_list(chance: random.Random) -> tuple[str, str]:
    """What comes before and after the tag."""
    pieces = []
    for opening, closing in chance.choices(QUOTES, k=chance.randint(1, 3)):
        pieces += [", ", opening, *chance.choices(NOISE, k=chance.randrange(3)), closing]
    place = chance.randint(1, len(pieces))
    # The spaces keep the tag's first and last character from pairing with a neighbour.
    return "".join(pieces[:place]) + " ", " " + "".join(pieces[place:])


def _result(session: psycopg.Connection, select_list: str) -> tuple[str | None, str] | None:
    """The initiator, and the other columns with their names. None if the SQL is invalid."""
    try:
        cursor = session.execute(f"SELECT pg_temp.initiator(){select_list}", prepare=False)
    except (psycopg.ProgrammingError, psycopg.DataError, psycopg.NotSupportedError):
        return None
    initiator, *values = cursor.fetchone()
    return initiator, repr((values, [column.name for column in cursor.description]))


class TaggedSql:
    def __init__(self, session: psycopg.Connection) -> None:
        self._session = session
        self.places: Counter[str] = Counter()
        session.execute("""
            SET outbox_relay.initiator_tag = user_id; SET log_min_messages = fatal; SET client_min_messages = error;
            CREATE FUNCTION pg_temp.initiator() RETURNS text LANGUAGE sql AS $$
                SELECT outbox.emit('a.b', '{}');
                SELECT initiator_id FROM outbox.event WHERE xid = pg_current_xact_id() $$""")

    def check_one(self, chance: random.Random) -> None:
        before, after = _select_list(chance)
        tag = chance.choice((TAG, SPLIT_TAG))
        if result := _result(self._session, before + tag + after):
            initiator, shown = result
            place = self._place(before, after, shown)
            assert initiator == (tag.split("'")[1] if place == "comment" else None), (place, before + tag + after)
            self.places[place] += 1

    def _place(self, before: str, after: str, shown: str) -> str:
        if "user_id" in shown:
            return "value"
        if not _result(self._session, f"{before}/*\n]*/{after}"):
            return "line comment"
        return "nested comment" if _result(self._session, f"{before}]{after}") else "comment"
