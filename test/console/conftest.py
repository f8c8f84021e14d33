"""A real console process in front of a real server, and a browser."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest
from selenium import webdriver
from selenium.webdriver.chrome.service import Service

from harness import build, processes
from harness.pages import blocks, section
from harness.waiting import wait_until

PACKAGE = build.SOURCE / "python" / "src"
sys.path.insert(0, str(PACKAGE))

PASSWORD = "correct 'horse' \\ é"


@pytest.fixture
def password():
    return PASSWORD


@pytest.fixture
def pg(brokerless):
    """`oncall` has the grants of the manual, and `guest` has none. Both need the password, and other roles are trusted."""
    for page, heading in (("dead-letters", "An operator role"), ("console", "Roles")):
        brokerless.execute(blocks(section(f"how-to/{page}.md", f"## {heading}"))[0][1])
    brokerless.execute(f"ALTER ROLE oncall PASSWORD $${PASSWORD}$$; CREATE ROLE guest LOGIN PASSWORD $${PASSWORD}$$")
    rules = brokerless.data / "pg_hba.conf"
    rules.write_text("host all oncall,guest 127.0.0.1/32 scram-sha-256\n" + rules.read_text(encoding="utf-8"), encoding="utf-8")
    return brokerless.restart()


@pytest.fixture
def start_console(pg, tmp_path):
    """start_console(*options, **variables) returns the URL. The output goes to console.log in tmp_path."""
    @contextmanager
    def running(*options, **variables):
        port, log = processes.free_port(), tmp_path / "console.log"
        command = [sys.executable, "-m", "outbox_relay.cli", "console", f"host=127.0.0.1 port={pg.port} dbname=postgres",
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
            print(log.read_text(encoding="utf-8"))

    with ExitStack() as stack:
        yield lambda *options, **variables: stack.enter_context(running(*options, **variables))


@pytest.fixture(scope="session")
def chromium(tmp_path_factory):
    options = webdriver.ChromeOptions()
    for argument in ("--headless=new", "--window-size=1280,1000", f"--user-data-dir={tmp_path_factory.mktemp('chromium')}",
                     "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run",
                     "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--disable-dev-shm-usage",
                     *["--no-sandbox"] * (os.geteuid() == 0)):      # its sandbox does not start as root
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    options.ignore_local_proxy_environment_variables()
    # With the path of a driver, Selenium does not try to download one.
    with webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options) as driver:
        yield driver
