"""What the pages refer to is there: tests by their names, files, and sections of other pages."""

import re
from pathlib import Path

import pytest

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


def test_every_file_exists_that_shows_a_way_in_which_rows_change():
    page = (DOCS / "reference/captured-changes.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| .* \| ([^|]+) \|$", page.split("## Statements\n")[1].split("\n## ")[0], re.MULTILINE)
    named = {name for row in rows[1:] for name in row.split(", ")}
    files = {path.stem for path in (*TESTS.parent.glob("sql/*.sql"), *TESTS.glob("e2e/*/*.py"))}
    assert len(rows) > 30
    assert named - files == set()


def anchors(page):
    """Of each heading the one that it gets when it is shown."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_leads_somewhere():
    links = [(page, file, anchor) for page in (*TESTS.parent.glob("*.md"), *DOCS.rglob("*.md"))
             for file, anchor in LINK.findall(page.read_text(encoding="utf-8"))]
    broken = []
    for page, file, anchor in links:
        target = page.parent / file if file else page
        if not target.exists() or anchor and anchor not in anchors(target):
            broken.append(f"{page.name}: {file}#{anchor}")
    assert len(links) > 100
    assert broken == []
