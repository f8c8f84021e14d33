"""Whether a cost stays level when a table grows tenfold, as it does during an incident. growth_incidents.py has the incidents.

Our tables are queues, so ANALYZE usually sees them empty. Each incident therefore runs with three kinds of statistics, on a
server with PostgreSQL's default settings. GROWTH selects the incidents whose name contains it.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cost import time_on_cpu
from growth_incidents import INCIDENTS, Incident, Trial
from harness import processes
from harness.broker import Broker
from harness.http_servers import Nginx
from harness.postgres import Postgres
from harness.waiting import wait_until

STATISTICS = ("empty", "stale", "fresh")
GOAL = 1.5
# Autovacuum would replace the statistics. fsync costs no CPU time worth comparing.
SETTINGS = {"autovacuum": "off", "shared_buffers": "128MB", "max_worker_processes": "8", "log_min_messages": "error",
            "outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
REPEATS = 5
RECEIVER = "location /broken { return 500; } location / { return 204; }"


class MeasuredTrial(Trial):
    """Keeps the CPU seconds of each step, with its number of items."""

    def __init__(self, pg: Postgres, broker: Broker, url: str, size: int, statistics: str) -> None:
        super().__init__(broker, url, size)
        self.pg, self.statistics, self.session = pg, statistics, pg.connect("growth", prepare_threshold=None)
        self.costs: dict[str, tuple[float, int]] = {}

    def value(self, sql: str) -> object:
        cursor = self.session.execute(sql)
        return next(iter(cursor.fetchone() or ()), None) if cursor.description else None

    def wait(self, condition: str) -> None:
        wait_until(lambda: self.value(condition), 120, condition, interval=0.2)

    def workers_cpu(self) -> float:
        assert self.pg.process is not None
        seconds = float(processes.reaped_cpu_seconds(self.pg.process.pid))
        for pid in processes.children(self.pg.process.pid):
            with suppress(FileNotFoundError, ProcessLookupError):
                seconds += time_on_cpu(pid) if "outbox_relay" in processes.title(pid) else 0
        return seconds

    def work(self, name: str, items: int, start: str, done: str) -> None:
        before = self.workers_cpu()
        self.value(start)
        self.wait(done)
        self.costs[f"Workers: {name}"] = self.workers_cpu() - before, items

    def call(self, name: str, items: int, sql: str, commits: bool = False) -> None:
        def seconds() -> float:
            with self.session.transaction(force_rollback=not commits):
                before = time_on_cpu(self.session.info.backend_pid)
                self.session.execute(sql)
                self.session.execute("")       # the kernel adds up a process's time when it sleeps
                return float(time_on_cpu(self.session.info.backend_pid) - before)

        self.costs[name] = min(seconds() for _ in range(1 if commits else REPEATS)), items

    def has_grown(self) -> None:
        if self.statistics == "fresh":
            self.value("ANALYZE")


@contextmanager
def database(pg: Postgres, broker: Broker) -> Iterator[None]:
    pg.execute("CREATE DATABASE growth")
    pg.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default')", dbname="growth")
    yield
    pg.execute("DROP DATABASE growth WITH (FORCE)")
    broker.delete(queues=["growth"])


def measure(trial: MeasuredTrial, incident: Incident) -> dict[str, tuple[float, int]]:
    """Stale statistics are those of an earlier, small incident of another destination."""
    with trial.session:
        trial.value("VACUUM ANALYZE")
        if trial.statistics == "stale":
            trial.size, size = 100, trial.size
            incident.begin(trial)
            trial.value("ANALYZE")
            trial.remove_destinations()
            trial.size = size
        incident.begin(trial)
        trial.has_grown()
        incident.go_on(trial)
    return trial.costs


def compare(pg: Postgres, broker: Broker, url: str, incident: Incident) -> list[float]:
    """Prints the table of an incident, and returns the worst ratio of each row."""
    costs = {}
    for statistics in STATISTICS:
        for size in incident.size, 10 * incident.size:
            with database(pg, broker):
                costs[statistics, size] = measure(MeasuredTrial(pg, broker, url, size, statistics), incident)
    print(f"| {incident.name}: {10 * incident.size:,} against {incident.size:,} | Items | CPU, ms | {' | '.join(STATISTICS)} |")
    print("|---|" + "---:|" * (2 + len(STATISTICS)))
    worst = []
    for step in costs["empty", incident.size]:
        small, large = ([costs[each, size][step] for each in STATISTICS] for size in (incident.size, 10 * incident.size))
        ratios = [(cost / items) / (base / base_items) for (base, base_items), (cost, items) in zip(small, large)]
        cells = " | ".join(f"**{ratio:.2f}**" if ratio > GOAL else f"{ratio:.2f}" for ratio in ratios)
        print(f"| {step} | {large[0][1]:,} | {1000 * max(cost for cost, _ in large):,.1f} | {cells} |")
        worst.append(max(ratios))
    print(flush=True)
    return worst


def run(model: Postgres, broker: Broker, _programs: dict[str, Path], _rounds: int) -> None:
    pg = Postgres(model.directory.parent / "growth", model.bin / "pg_config", SETTINGS | {"outbox_relay.amqp_url": broker.url()})
    print("The CPU time of each step at the larger size, and its cost per item against the smaller size, by the statistics\n")
    try:
        pg.create().start()
        with Nginx(pg.directory / "nginx", RECEIVER) as receiver:
            worst = [ratio for incident in INCIDENTS if os.environ.get("GROWTH", "") in incident.name
                     for ratio in compare(pg, broker, receiver.url, incident)]
    finally:
        pg.remove()
    print(f"{sum(ratio <= GOAL for ratio in worst)} of {len(worst)} rows are at most {GOAL}. The worst is {max(worst):.2f}.")
