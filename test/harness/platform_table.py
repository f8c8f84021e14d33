"""Writes a platform's row of the table in docs/reference/platforms.md: versions, and whether test/run passed there.

    python3 platform_table.py OUTPUT RELEASE CELL...    OUTPUT: the file with what test/run printed

Ends with 1 if a part of the run failed, the run did not finish, or no test ran.
"""

import re
import sys
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference/platforms.md"

# The closing line of test/run counts its parts, so it also covers a part that did not compile. An interrupted run has none.
ALL_PARTS_PASSED = re.compile(r"^== \d+ passed, 0 failed in \d+ s ==$", re.MULTILINE)
# The closing lines of pytest, the unit tests, pg_regress and pg_prove.
TESTS_RAN = re.compile(r"\d passed\b.* in [\d.]+s|[1-9]\d* tests passed|Files=\d+, Tests=[1-9]")


def write_row(page, release, cells):
    """Replaces the release's row, or adds it at the end of the page's first table."""
    row = "| " + " | ".join([release, *cells]) + " |"
    lines = page.read_text(encoding="utf-8").splitlines()
    first = next(i for i, line in enumerate(lines) if line.startswith("|"))
    table = range(first, [*lines, ""].index("", first))
    old = [i for i in table if lines[i].startswith(f"| {release} |")]
    lines[old[0] if old else table[-1] + 1:old[0] + 1 if old else table[-1] + 1] = [row]
    page.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return row


def main(output, release, *cells):
    text = Path(output).read_text(encoding="utf-8", errors="replace")
    passed = ALL_PARTS_PASSED.search(text) and TESTS_RAN.search(text)
    print(write_row(PAGE, release, [*cells, "pass" if passed else "fail"]))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
