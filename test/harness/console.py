"""The console of the Python package, as a process of its own."""

import subprocess
import sys
from contextlib import contextmanager

from harness import build, processes
from harness.pages import blocks, section
from harness.waiting import wait_until

PACKAGE = build.SOURCE / "python" / "src"
# The history of a webhook that has failed for the last 40 minutes, and of the relay that stands for all webhooks.
A_DAY = """
    INSERT INTO outbox.sample
    SELECT kind, id, now() - ago * interval '1 minute', now() - (ago + 1) * interval '1 minute',
           CASE WHEN ago > 40 THEN 300 + 200 * sin(ago / 200.0) + ago %% 7 * 10 ELSE 0 END, CASE WHEN ago > 40 THEN 0 ELSE 2 END,
           greatest(40 - ago, 0) * 300, 0, 0
      FROM (VALUES ('webhook', %s), ('relay', 'outbox.webhooks')) AS d (kind, name)
      JOIN outbox.destination_state USING (kind, name), generate_series(1, 1440) AS ago"""


def create_operator(pg, password):
    """The role `oncall`, with the grants of the manual. It needs the password from the next reload on."""
    pg.execute(blocks(section("how-to/dead-letters.md", "## An operator role"))[0][1])
    pg.execute(f"ALTER ROLE oncall PASSWORD $${password}$$")
    pg.require_password("oncall")


@contextmanager
def running_console(pg, dbname, log, *options, **variables):
    """Yields its URL. Its output goes to the file `log`."""
    port = processes.free_port()
    command = [sys.executable, "-m", "outbox_relay.cli", "console", f"host=127.0.0.1 port={pg.port} dbname={dbname}",
               "--port", str(port), *options]
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output,
                                   env=processes.environment(PYTHONPATH=str(PACKAGE), **variables))
    try:
        wait_until(lambda: b"Serving on" in log.read_bytes() or process.poll() is not None)
        assert process.poll() is None, log.read_text(encoding="utf-8")
        yield f"http://127.0.0.1:{port}"
    finally:
        processes.end(process)
