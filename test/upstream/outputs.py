"""Compares the errors in a suite's output with those that PostgreSQL expects. Other lines differ by our triggers and warnings."""

import re
from collections import Counter
from pathlib import Path

# A script causes that warning on purpose. It is counted here, because the check of the server's log has to let it pass.
ERROR = re.compile(r"(?:ERROR:  |FATAL:  |WARNING:  you don't own a lock).*")


def errors_in(output: Path) -> Counter[str]:
    return Counter(ERROR.findall(output.read_text(encoding="utf-8", errors="replace")))


def scripts_in(schedule: Path) -> list[str]:
    return " ".join(re.findall(r"^test: (.*)", schedule.read_text(encoding="utf-8"), re.MULTILINE)).split()


def changed_errors(result: Path, expected: Path) -> list[str]:
    """A script can have several expected files, of which the closest counts."""
    script, actual = result.stem, errors_in(result)
    variants = map(errors_in, [expected / result.name, *expected.glob(f"{script}_[0-9].out")])
    return min(([f"{script}: new {error}" for error in actual - variant] +
                [f"{script}: missing {error}" for error in variant - actual] for variant in variants), key=len)
