"""The fixtures of the fault table, and the table itself: at the end of a run, and with --write-table in results.csv."""

import shutil
import tempfile
from pathlib import Path

import pytest

from harness import fault_table, matrix, processes
from harness.cluster import Cluster
from harness.load import Load

RESULTS = Path(__file__).resolve().parent / "results.csv"
PAGE = RESULTS.parents[2] / "docs" / "internals/testing.md"


def pytest_addoption(parser):
    parser.addoption("--write-table", action="store_true", help="keep the fault table in results.csv and docs/internals/testing.md")


@pytest.fixture(scope="module")
def cluster(workdir):
    directory = Path(tempfile.mkdtemp(prefix="cluster.", dir=workdir))
    processes.own(directory)
    directory.chmod(0o755)
    made = Cluster(directory)
    try:
        yield made.start()
    finally:
        made.remove()
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture
def load(request, broker, make_server):
    """A Load, not yet open: load.through(fault) opens it."""
    made = Load(make_server, broker, lambda row: request.node.user_properties.append(("fault", row.as_dict())))
    try:
        yield made
    finally:
        if getattr(request.node, "failed", False) and made.pg:
            print(f"--- the end of the server's log\n{made.pg.log_text()[-5000:]}")
            print(f"--- the end of the broker's log\n{broker.log_text()[-5000:]}")
        made.close()


def recorded(terminalreporter, wanted):
    return [value for listed in terminalreporter.stats.values() for report in listed if getattr(report, "when", None) == "call"
            for kind, value in report.user_properties if kind == wanted]


def pytest_terminal_summary(terminalreporter, config):
    if config.getoption("depth") == "core":      # the default run ends with a short summary
        return
    if cells := recorded(terminalreporter, "cell"):
        terminalreporter.section("failure matrix")
        terminalreporter.line(matrix.with_remarks(cells))
    rows = [fault_table.Row(**value) for value in recorded(terminalreporter, "fault")]
    if not rows:
        return
    terminalreporter.section("fault table")
    terminalreporter.write(fault_table.HEAD)
    for row in rows:
        terminalreporter.line(row.line())
    if config.getoption("--write-table"):
        fault_table.write(RESULTS, PAGE, rows)
