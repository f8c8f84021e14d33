"""A plugin for test/run: pytest exits with 5 not only if it selects no test, but also if it skips them all."""

import pytest


def pytest_sessionfinish(session, exitstatus):
    is_worker = hasattr(session.config, "workerinput")
    if exitstatus == 0 and not is_worker and "passed" not in session.config.pluginmanager.get_plugin("terminalreporter").stats:
        session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED
