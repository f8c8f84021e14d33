"""What the pages refer to is there: tests by their names, files, and sections of other pages."""

import re
from pathlib import Path

import pytest

from harness import fault_table

TESTS = Path(__file__).parents[1]
DOCS = TESTS.parent / "docs"
LINE = re.compile(r"^- `((?:docs|e2e/\w+|faults|log)/\w+\.py)`: (.+)$", re.MULTILINE)
LINK = re.compile(r"\]\((?!\w+:)([^)#]*)#?([^)]*)\)")


def named_tests(page):
    """(file, name of the function) of every test in the page's lists: "- `file`: a sentence; another (a remark)"."""
    for file, sentences in LINE.findall((DOCS / page).read_text(encoding="utf-8")):
        for sentence in re.sub(r" \([^)]*\)", "", sentences).split("; "):
            yield file, "test_" + re.sub(r"[^a-z0-9]+", "_", sentence.lower())


@pytest.mark.parametrize("page", ["reference/guarantees.md"])
def test_every_test_that_a_page_names_exists(page):
    named = list(named_tests(page))
    missing = [(file, name) for file, name in named
               if not re.search(rf"^def {name}\(", (TESTS / file).read_text(encoding="utf-8"), re.MULTILINE)]
    assert len(named) > 10
    assert not missing


def test_the_sums_of_the_fault_table_are_those_of_its_results():
    assert fault_table.summary(TESTS / "faults/results.csv") in (DOCS / "internals/testing.md").read_text(encoding="utf-8")


def anchors(page):
    """Of each heading the one that it gets when it is shown."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_leads_somewhere():
    pages = (*TESTS.parent.glob("*.md"), *TESTS.parent.glob("examples/*/*.md"), *DOCS.rglob("*.md"))
    links = [(page, file, anchor) for page in pages for file, anchor in LINK.findall(page.read_text(encoding="utf-8"))]
    broken = []
    for page, file, anchor in links:
        target = page.parent / file if file else page
        if not target.exists() or anchor and anchor not in anchors(target):
            broken.append(f"{page.name}: {file}#{anchor}")
    assert len(links) > 100
    assert broken == []
