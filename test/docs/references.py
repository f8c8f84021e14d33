"""What the pages refer to is there: test results, files, and sections of other pages."""

import re
from pathlib import Path

import pytest

from harness import fault_table

pytestmark = pytest.mark.core

TESTS = Path(__file__).parents[1]
DOCS = TESTS.parent / "docs"
LINK = re.compile(r"\]\((?!\w+:)([^)#]*)#?([^)]*)\)")


def test_the_sums_of_the_fault_table_are_those_of_its_results():
    assert fault_table.summary(TESTS / "faults/results.csv") in (DOCS / "internals/testing.md").read_text(encoding="utf-8")


def test_every_guarantee_names_a_test_of_the_default_run():
    page = DOCS / "reference/guarantees.md"
    tests = dict(re.findall(r"^## (G\d+) .*?^Tests: (.*?)$", page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL))
    assert len(tests) >= 8
    for guarantee, links in tests.items():
        assert any("mark.core" in (page.parent / file).read_text(encoding="utf-8") for file, _ in LINK.findall(links)), guarantee


def anchors(page):
    """Of each heading the one that it gets when it is shown."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_leads_somewhere():
    pages = {*TESTS.parent.glob("*.md"), *TESTS.parent.glob("*/README.md"), *TESTS.parent.glob("examples/*/*.md"),
             *DOCS.rglob("*.md")}
    links = [(page, file, anchor) for page in pages for file, anchor in LINK.findall(page.read_text(encoding="utf-8"))]
    broken = []
    for page, file, anchor in links:
        target = page.parent / file if file else page
        if not target.exists() or anchor and anchor not in anchors(target):
            broken.append(f"{page.name}: {file}#{anchor}")
    assert len(links) > 100
    assert broken == []
