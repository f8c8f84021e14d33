"""A server with the extension, no broker, and the probe: the log's reader as SQL functions."""

from pathlib import Path

import pytest

from harness import build

PROBE = Path(__file__).parent / "probe"


@pytest.fixture(scope="session")
def probe_sql(pg_config):
    """Builds the probe's module; the SQL that makes its functions."""
    with build.locked(build.directory()):
        source = build.copy_source() / "test" / "log" / "probe"
        build.make(source, pg_config)
    return (PROBE / "probe.sql").read_text(encoding="utf-8") % {"module": source / "outbox_log_probe.so"}


@pytest.fixture
def log(start_installed, probe_sql):
    """A running server with the extension and the probe. No worker's transactions are in the way of those looked at."""
    server = start_installed(autovacuum="off", outbox_relay__databases="none")
    server.execute(probe_sql)
    return server
