"""A real console process in front of a real server, and a browser."""

import os
import shutil
import sys
from contextlib import ExitStack

import pytest
from selenium import webdriver
from selenium.webdriver.chrome.service import Service

from harness.browser import Visitor
from harness.console import PACKAGE, create_operator, running_console

sys.path.insert(0, str(PACKAGE))

PASSWORD = "correct 'horse' \\ é"


@pytest.fixture
def password():
    return PASSWORD


@pytest.fixture
def pg(brokerless):
    """`oncall` has the grants of the manual, and `guest` has none. Both need the password, and other roles are trusted."""
    create_operator(brokerless, PASSWORD)
    brokerless.execute(f"CREATE ROLE guest LOGIN PASSWORD $${PASSWORD}$$")
    brokerless.require_password("guest")
    return brokerless.restart()


@pytest.fixture
def start_console(pg, tmp_path):
    """start_console(*options, **variables) returns the URL. The output goes to console.log in tmp_path."""
    log = tmp_path / "console.log"
    with ExitStack() as stack:
        yield lambda *options, **variables: stack.enter_context(running_console(pg, "postgres", log, *options, **variables))
    if log.exists():
        print(log.read_text(encoding="utf-8"))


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


@pytest.fixture
def visitor(chromium, start_console):
    opened = Visitor(chromium, start_console())
    opened.emulate(1280, "light")
    yield opened
    chromium.get("about:blank")
    assert [entry for entry in chromium.get_log("browser") if entry["source"] in ("security", "javascript")] == []
