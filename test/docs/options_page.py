"""The reference lists each option of a relay, and for the kinds of relay that take it."""

import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.core

ROOT = Path(__file__).parents[2]
GROUPS = {"all": "rabbitmq other_brokers handlers consumers", "brokers": "rabbitmq other_brokers"}
ROWS = re.findall(r'^    {"(\w+)", ([\w |]+),', (ROOT / "src/relay/message/options.cpp").read_text(encoding="utf-8"), re.MULTILINE)
PAGE = (ROOT / "docs/reference/options.md").read_text(encoding="utf-8")


def taken_by(taker):
    return {name for name, takers in ROWS if any(taker in GROUPS.get(each, each).split() for each in takers.split(" | "))}


def names_in(text):
    """The option `start` is no part of the table, because it is not stored."""
    text = text.replace("the filters", "`event_types`, `entities`, `initiator_types`")
    return set(re.findall(r"`(\w+)`", text)) - {"start"}


def documented(heading):
    """The first column of the section's table, and the options that its other paragraphs list."""
    section = re.search(rf"^## {heading}\n(.*?)^## ", PAGE, re.MULTILINE | re.DOTALL)[1]
    return names_in(re.sub(r"^\|(.*?)\|.*$", r"\1", section, flags=re.MULTILINE))


def test_the_table_is_in_alphabetical_order():
    assert len(ROWS) > 40 and ROWS == sorted(ROWS)


def test_each_kind_of_relay_has_its_options():
    assert documented("Relay options") == taken_by("rabbitmq") - {"consumer"}
    assert documented("Handler options") == taken_by("handlers") - {"consumer"}
    assert documented("Consumer options") == taken_by("consumers")


def test_the_other_brokers_refuse_what_the_page_says():
    assert names_in(re.search("that only RabbitMQ has: (.*)", PAGE)[1]) == taken_by("rabbitmq") - taken_by("other_brokers")
