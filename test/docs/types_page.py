"""Every line of the tables in docs/reference/types.md and more_types.md is true."""

import re
from pathlib import Path

import pytest

from harness.pages import DOCS, blocks

LINE = re.compile(r"^\| `(.+)` \| `(.+)` \| `(.+)` \|$", re.MULTILINE)


def event_of(session, type, value):
    session.execute(f"CREATE TABLE sample (id int PRIMARY KEY, value {type})")
    session.execute("SELECT outbox.track('sample')")
    session.execute(f"INSERT INTO sample VALUES (1, {value})")
    session.execute("DROP TABLE sample")
    return session.execute("SELECT payload::text FROM outbox.event ORDER BY id DESC LIMIT 1").fetchone()[0]


@pytest.mark.parametrize("path, rows", [(DOCS / "reference/types.md", 15), (Path(__file__).with_name("more_types.md"), 80)],
                         ids=["manual", "more"])
def test_every_line_of_the_page_is_what_an_event_holds(start_installed, note, path, rows):
    pg = start_installed()
    page = path.read_text(encoding="utf-8")
    wrong = []
    with pg.connect() as session:
        for _, sql in blocks(page):
            session.execute(sql)
        session.execute("SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'German'; SET IntervalStyle = 'iso_8601'; SET bytea_output = 'escape'")
        lines = LINE.findall(page)
        for type, value, shown in lines:
            found = event_of(session, type, value)
            if found != '{"data":{"id":1,"value":%s},"previous_attributes":{}}' % shown:
                wrong.append(f"{type} {value}: {shown} on the page, but {found}")
    assert not wrong, "\n".join(wrong)
    tables = re.findall(r"^\| `.*$", page, re.MULTILINE)
    assert len(lines) == len(tables) > rows, "a line that the test does not read"
    note(f"{len(lines)} lines")
