"""The pages of the documentation, for tests that hold them against the program."""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"


def section(page, heading):
    """The text from a heading to the next one of its rank or above."""
    text = (DOCS / page).read_text(encoding="utf-8")
    rank = heading.split(" ")[0]
    found = re.search(rf"^{re.escape(heading)}\n(.*?)(?=^#{{1,{len(rank)}}} |\Z)", text, re.MULTILINE | re.DOTALL)
    assert found, f"docs/{page} has no section {heading}"
    return found.group(1)


def problem_sections():
    """The text of troubleshooting.md for each problem. A heading can name several."""
    page = "how-to/troubleshooting.md"
    headings = re.findall(r"^## ([a-z, ]+)$", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE)
    return {problem: section(page, f"## {heading}") for heading in headings for problem in heading.split(", ")}


def blocks(text):
    """The code blocks in order: (language, text)."""
    return re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def examples(page, wanted="sql"):
    """The page's code blocks in that language."""
    return [code for language, code in blocks((DOCS / page).read_text(encoding="utf-8")) if language == wanted]


def run_sql(pg, sql, *arguments, **options):
    """What psql prints for a script."""
    script = pg.directory / "examples.sql"
    script.write_text(sql, encoding="utf-8")
    return pg.psql(*arguments, "-f", script, **options)


def run_page(pg, page, *options, receiver=None):
    """Runs the page's SQL in order, with `receiver` in place of the webhooks at example.com."""
    sql = "".join(examples(page))
    assert sql, f"docs/{page} has no SQL"
    return run_sql(pg, re.sub(r"https://(\w+\.)?example\.com", receiver.url, sql) if receiver else sql, *options)


def sections(page):
    """The text of each section of the second rank, and what stands before the first of them."""
    return re.split(r"^(?=## )", (DOCS / page).read_text(encoding="utf-8"), flags=re.MULTILINE)
