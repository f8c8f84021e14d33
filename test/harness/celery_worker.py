"""A stock Celery worker in a separate process."""

import json
import signal
import sys

from harness import processes
from harness.waiting import wait_until


class CeleryWorker:
    """Runs the module `tasks` with the given source. The tasks report by appending JSON lines to the file $TASK_LOG."""

    def __init__(self, directory, broker, source):
        directory.mkdir()
        processes.own(directory)
        (directory / "tasks.py").write_text(source, encoding="utf-8")
        self.log = directory / "worker.log"
        self.task_log = directory / "tasks.jsonl"
        self.process = processes.start(
            [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-P", "solo", "-l", "info",
             "--without-gossip", "--without-mingle", "--without-heartbeat"], self.log,
            processes.environment(PYTHONPATH=str(directory), CELERY_BROKER_URL=broker.url(), TASK_LOG=str(self.task_log)))

    def wait_ready(self):
        wait_until(lambda: " ready." in self.log.read_text(encoding="utf-8"), 120, f"Celery has started (see {self.log})")
        return self

    def calls(self):
        text = self.task_log.read_text(encoding="utf-8") if self.task_log.exists() else ""
        return [json.loads(line) for line in text.split("\n")[:-1]]

    def wait_calls(self, count):
        wait_until(lambda: len(self.calls()) >= count, 60, f"Celery has run {count} tasks (see {self.log})")
        return self.calls()

    def close(self):
        processes.end(self.process, signal.SIGKILL)
