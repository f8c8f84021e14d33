"""A copy of a Django project that runs outside the checkout, with an installed copy of python/."""

import shutil
import signal
import subprocess
from contextlib import contextmanager

from harness import build, processes
from harness.waiting import wait_until


def pip(python, *arguments):
    """Needs no network, because the environment has the build backend."""
    options = ["--quiet", "--no-deps", "--no-index", "--no-build-isolation", "--no-cache-dir"]
    subprocess.run([python, "-m", "pip", *arguments, *options], check=True)


class DjangoProject:
    """`packages` is the directory that has outbox_relay. With the extension, it runs examples/django/setup.sql."""

    def __init__(self, source, pg, python, packages, with_extension=True, **variables):
        self.directory = shutil.copytree(source, pg.directory / "project")
        self.python = str(python)
        self.variables = {**pg.client_variables(), "PYTHONPATH": str(packages), **variables}
        if with_extension:
            pg.psql("-f", shutil.copy(build.SOURCE / "examples/django/setup.sql", pg.directory))

    def manage(self, *arguments):
        return processes.run([self.python, "manage.py", *arguments], timeout=180, cwd=self.directory,
                             env=processes.environment(**self.variables)).stdout

    @contextmanager
    def running(self, module, *arguments, ready):
        """Runs a server of the project. Yields a function that returns its output, once that contains `ready`."""
        def output():
            return log.read_text(encoding="utf-8")

        log = self.directory / f"{module}.log"
        path = f"{self.variables['PYTHONPATH']}:{self.directory}"
        process = processes.start([self.python, "-u", "-m", module, *arguments], log,
                                  processes.environment(**{**self.variables, "PYTHONPATH": path}))
        try:
            wait_until(lambda: ready in output() or process.poll() is not None, 120, f"{module} has started")
            assert process.poll() is None, output()
            yield output
        finally:
            processes.end(process, signal.SIGINT)

    def celery_worker(self, app):
        return self.running("celery", "-A", app, "worker", "-P", "solo", "-l", "info",
                            "--without-gossip", "--without-mingle", "--without-heartbeat", ready=" ready.")
