"""PostgreSQL's own regression and isolation suites with every table tracked: `bash test/run upstream`.

The check has these limits:
- Most tables of the suites have no primary key. Their rule takes one column as the entity_id, and omits the rows where it is
  null. It cannot coalesce, so it uses "serialize": "commit" instead.
- A table is untracked for a command that attaches it as a partition, or drops a column of its entity_id. Temporary tables and
  tables without columns cannot be tracked.
- A comparison is lost if its transaction rolls back. A table is not compared while its trigger is disabled or it has a foreign
  partition, nor after a step of an isolation test has changed its columns or partitions.
- The events are read from the log, and not delivered.
"""

import csv
import re
import subprocess
import tomllib
from collections import namedtuple
from pathlib import Path

import pytest

from harness import build, processes
from harness.postgres import Postgres
from upstream.oracle import Oracle
from upstream.outputs import changed_errors, errors_in, scripts_in

HERE = Path(__file__).parent
Suite = namedtuple("Suite", "name program schedule database")
SUITES = [Suite("regress", "pg_regress", "parallel_schedule", "regression"),
          Suite("isolation", "pg_isolation_regress", "isolation_schedule", "isolation_regression")]
SETTINGS = {
    "outbox_relay.databases": "none",               # a worker's snapshots and locks would disturb the scripts
    "outbox_relay.max_message_size": "256MB",       # a checkpoint has all rows of its table
    "log_min_messages": "warning",
    "lc_monetary": "C",
}


@pytest.fixture(scope="session")
def sources() -> Path:
    path = Path(build.system_pg_config()).parents[1] / "suites"
    assert path.is_dir(), "these tests need a server of test/build-assertion-server: run `bash test/run upstream`"
    return path


@pytest.fixture(scope="session")
def libraries(sources, workdir, pg_config) -> Path:
    """The directory with the C functions that the scripts load."""
    compiler = ["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-I", build.ask(pg_config, "includedir-server")]
    for source in sources.glob("*.c"):
        subprocess.run([*compiler, source, "-o", workdir / f"{source.stem}.so"], check=True)
    return workdir


def run_suite(pg: Postgres, suite: Suite, source: Path, libraries: Path) -> list[Path]:
    """Returns the scripts' outputs. They run one at a time, because a checkpoint must not meet another script's writes."""
    program = Path(build.ask(pg.bin / "pg_config", "pgxs")).parents[1] / "test" / suite.name / suite.program
    done = processes.run([str(program), "--use-existing", f"--dbname={suite.database}", "--max-connections=1", f"--bindir={pg.bin}",
                          f"--dlpath={libraries}", f"--inputdir={source}", f"--schedule={source / suite.schedule}"],
                         env=processes.environment(**pg.client_variables(user="postgres")), cwd=pg.directory,
                         timeout=3600, check=False)
    # The status 1 says only that outputs differ. But each script must have run to its end.
    assert done.returncode in (0, 1) and "(test process " not in done.stdout, done.stdout
    return [pg.directory / "results" / f"{script}.out" for script in scripts_in(source / suite.schedule)]


def replay(pg: Postgres, database: str) -> Oracle:
    log = pg.directory / "log.csv"
    pg.execute("SELECT oracle.checkpoint('compare', ARRAY[oid]) FROM oracle.tables", dbname=database)
    pg.execute(f"COPY (SELECT entity_type, event_type, payload FROM outbox.event ORDER BY id) TO '{log}' CSV", dbname=database)
    csv.field_size_limit(2 ** 30)
    with log.open(encoding="utf-8", errors="surrogateescape", newline="") as lines:     # one script stores invalid UTF-8
        return Oracle(csv.reader(lines))


def expected_differences(**run) -> list[str]:
    entries = tomllib.loads((HERE / "differences.toml").read_text(encoding="utf-8"))["difference"]
    assert all(entry["reason"] for entry in entries)
    return [line for entry in entries if all(entry.get(key, value) == value for key, value in run.items())
            for line in entry["lines"]]


@pytest.mark.long
@pytest.mark.parametrize("suite", SUITES, ids=lambda suite: suite.name)
@pytest.mark.parametrize("rules", ["plain", "coalescing"])
def test_the_events_add_up_and_the_errors_stay_the_same(make_server, sources, libraries, note, suite, rules):
    pg = make_server(**SETTINGS, oracle__rules=rules).start()
    pg.execute(f"CREATE DATABASE {suite.database}")
    pg.execute("CREATE EXTENSION outbox_relay;" + (HERE / "track_all.sql").read_text(encoding="utf-8"), dbname=suite.database)
    expected = sources / suite.name / "expected"
    # The scripts cause some internal errors on purpose.
    pg.provoked = [error for output in expected.glob("*.out") for error in errors_in(output)]

    results = run_suite(pg, suite, sources / suite.name, libraries)
    oracle = replay(pg, suite.database)

    note(f"{len(results)} scripts, " + ", ".join(f"{count:,} {name}" for name, count in sorted(oracle.counts.items())))
    found = oracle.mismatches + [line for result in results for line in changed_errors(result, expected)]
    listed = expected_differences(suite=suite.name, rules=rules, version=pg.version_number() // 10000)
    problems = [line for line in found if not any(re.match(pattern, line) for pattern in listed)]
    problems += [f"listed, but not found: {pattern}" for pattern in listed if not any(re.match(pattern, line) for line in found)]
    assert not problems, "\n".join(problems)
    assert oracle.counts["tables"] > 500 and oracle.counts["checked"] > 0.95 * oracle.counts["events"]
    assert (oracle.counts["coalesced"] > 0) == (rules == "coalescing")
