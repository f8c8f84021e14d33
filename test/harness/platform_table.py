"""Writes a platform's row of the table in docs/reference/platforms.md: versions, and whether test/run passed there.

    python3 platform_table.py OUTPUT RELEASE CELL...    OUTPUT: the file with what test/run printed

Ends with 1 if a test failed, or none ran.
"""

import re
import sys
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference/platforms.md"

# In the closing lines of pytest, GoogleTest, pg_regress and pg_prove: how many ran, and how many of them failed.
RUNNERS = (
    (r"(\d+) (?:passed|failed|errors?)\b(?=.* in [\d.]+s)", r"(\d+) (?:failed|errors?)\b(?=.* in [\d.]+s)"),
    (r"\[  (?:PASSED|FAILED)  \] (\d+) tests?\b", r"\[  FAILED  \] (\d+) tests?\b"),
    (r"(?:All|\d+ of) (\d+) tests (?:passed|failed)\.", r"(\d+) of \d+ tests failed\."),
    (r"^Files=\d+, Tests=(\d+)", r"Failed (\d+)/\d+ subtests"),
)


def count(output):
    """(passed, failed)"""
    ran, failed = (sum(int(number) for runner in RUNNERS for number in re.findall(runner[i], output, re.MULTILINE))
                   for i in (0, 1))
    return ran - failed, failed


def write_row(page, release, cells):
    """Replaces the release's row, or adds it at the table's end."""
    row = "| " + " | ".join([release, *cells]) + " |"
    lines = page.read_text(encoding="utf-8").splitlines()
    table = [i for i, line in enumerate(lines) if line.startswith("|")]
    old = [i for i in table if lines[i].startswith(f"| {release} |")]
    lines[old[0] if old else table[-1] + 1:old[0] + 1 if old else table[-1] + 1] = [row]
    page.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return row


def main(output, release, *cells):
    passed, failed = count(Path(output).read_text(encoding="utf-8", errors="replace"))
    print(write_row(PAGE, release, [*cells, "fail" if failed or not passed else "pass"]))
    return 1 if failed or not passed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
