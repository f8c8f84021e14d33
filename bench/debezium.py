"""Debezium's outbox router and table capture against outbox_relay, at the source and on a logical replica, into one Apache Kafka.

See debezium_sides.py for settings.
"""

import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from cost import time_on_cpu
from debezium_sides import WORKLOADS, Side, Updates, Workload, debezium, logical_replica, outbox_relay
from harness import processes
from harness.kafka_cluster import KafkaCluster
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until
from kafka_topic import Topic
from latency import delays, percentiles
from live import CLIENTS

BACKLOG, ROWS_PER_TRANSACTION = 100_000, 100
BACKLOG_RATE = "Backlog, events/s"
FEW_KEYS = 10
RATE, STEADY_EVENTS = 500, 4000
FLAT_OUT_EVENTS = 3000
# Events and rows per transaction that Debezium handles before it is measured, by tuning. They also warm the broker up.
WARM_UP = {"throughput": [(100_000, 100), (20_000, 1), (100_000, 100)], "CPU": [(4000, 1)], "latency": [(10_000, 1)]}

Figures = dict[str, float]


@dataclass
class Trial:
    """The measurements of one side. Each begins with a reset of the table, and ends when Kafka has every event exactly once."""

    side: Side
    workload: Workload
    topic: Topic

    def begin(self) -> list[int]:
        for statement in self.workload.reset():
            self.side.pg.execute(statement)
        time.sleep(0.3)     # for that backend to exit, and the reader to become idle
        return self.topic.ends()

    def write(self, events: int, *options: str, rows: int = 1, keys: int | None = None) -> float:
        """Returns transactions per second."""
        command = [str(self.side.pg.bin / "pgbench"), "-n", "-f-", "-Mprepared", f"-c{CLIENTS}", f"-t{events // rows // CLIENTS}"]
        report = subprocess.check_output([*command, *options, self.side.pg.dsn()], input=self.workload.change(rows, keys),
                                         text=True)
        return float(re.findall(r"tps = ([\d.]+)", report)[0])

    def deliver(self, events: int, rows: int = 1) -> float:
        """Writes as fast as possible while the side is delivering. Returns transactions per second."""
        start = self.begin()
        rate = self.write(events, rows=rows)
        self.topic.wait_for(start, events)
        return rate

    def drain(self, events: int, keys: int | None = None) -> tuple[float, float]:
        """Events per second from the reader's release to Kafka's last write, and the CPU time of delivery per event in µs."""
        pids = self.side.workers() + self.side.outside()
        start = self.begin()
        with processes.frozen(self.side.reader()):
            self.write(events, rows=ROWS_PER_TRANSACTION, keys=keys)
            cpu, began = cpu_seconds(pids), time.time()
        self.topic.wait_for(start, events)
        spent = cpu_seconds(pids) - cpu
        return events / (self.topic.last_append() - began), spent / events * 1e6

    def backlog(self) -> Figures:
        memory = [PeakMemory(pid) for pid in self.side.workers() + self.side.outside()]
        rate, cpu = self.drain(BACKLOG)
        return {BACKLOG_RATE: rate, "Backlog, delivery CPU, µs": cpu,
                "Backlog, peak memory, MB": sum(each.finish() for each in memory) / 2 ** 20}

    def few_keys(self) -> Figures:
        if self.workload.key == "id":       # inserts cannot repeat a primary key
            return {}
        return {f"Backlog on {FEW_KEYS} keys, events/s": self.drain(BACKLOG, keys=FEW_KEYS)[0]}

    def steady(self) -> Figures:
        pg, workers, outside = self.side.pg, self.side.workers(), self.side.outside()
        with pg.connect() as session, ThreadPoolExecutor(1) as pool:
            def counters() -> Figures:
                assert pg.process is not None
                application = processes.reaped_cpu_seconds(pg.process.pid)
                source = application + cpu_seconds(processes.children(pg.process.pid))
                elsewhere = cpu_seconds(outside)
                (wal,), = session.execute("SELECT pg_current_wal_insert_lsn() - '0/0'")
                return {"total CPU, µs": (source + elsewhere) * 1e6, "source's CPU, µs": source * 1e6,
                        "application's backends, µs": application * 1e6, "walsender or workers, µs": cpu_seconds(workers) * 1e6,
                        "Kafka Connect or replica, µs": elsewhere * 1e6, "source's WAL, bytes": float(wal)}

            start = self.begin()
            self.topic.seek(dict(enumerate(start)))
            time.sleep(0.2)     # for the consumer's first fetch
            before = counters()
            writer = pool.submit(self.write, STEADY_EVENTS, f"--rate={RATE}")
            records = self.topic.read(STEADY_EVENTS)
            writer.result()
            wait_until(lambda: not session.execute("SELECT FROM pg_stat_activity WHERE application_name = 'pgbench'").rowcount)
            time.sleep(0.05)    # for the postmaster to reap them
            costs = {name: (value - before[name]) / STEADY_EVENTS for name, value in counters().items()}
        self.topic.wait_for(start, STEADY_EVENTS)
        committed = pg.execute(f"SELECT {self.workload.key}::bigint, extract(epoch FROM pg_xact_commit_timestamp(xmin))::float8"
                               f" * 1e6 FROM {self.workload.table}")
        arrived = {int(re.findall(rb"\d+", record.key())[0]): at * 1e6 for record, at in records}
        middle, high = percentiles(delays({key: at for key, at in committed if key in arrived}, arrived))
        figures = {"median latency, ms": middle, "p99 latency, ms": high} | costs
        return {f"{RATE}/s, {name}": value for name, value in figures.items()}

    def between_checkpoints(self) -> Figures:
        """After every row has been changed once, few changes write a whole page."""
        if not isinstance(self.workload, Updates):
            return {}
        self.deliver(Updates.ROWS, ROWS_PER_TRANSACTION)
        start, before = self.topic.ends(), self.side.pg.value("SELECT pg_current_wal_insert_lsn()")
        self.write(STEADY_EVENTS, f"--rate={RATE}")
        self.topic.wait_for(start, STEADY_EVENTS)
        wal = self.side.pg.value("SELECT pg_current_wal_insert_lsn() - %s", (before,))
        return {f"{RATE}/s, source's WAL long after a checkpoint, bytes": float(wal) / STEADY_EVENTS}

    def flat_out(self) -> Figures:
        """The application's rate. With the reader frozen, it shows the cost of capture without competition for the cores."""
        delivering = self.deliver(FLAT_OUT_EVENTS)
        start = self.begin()
        with processes.frozen(self.side.reader()):
            capturing = self.write(FLAT_OUT_EVENTS)
        self.topic.wait_for(start, FLAT_OUT_EVENTS)
        return {"Transactions/s, delivering": delivering, "Transactions/s, delivery stopped": capturing}


# By the goal that Debezium is tuned for.
MEASUREMENTS: dict[str, list[Callable[[Trial], Figures]]] = {
    "throughput": [Trial.backlog, Trial.few_keys, Trial.flat_out],
    "CPU": [Trial.steady, Trial.between_checkpoints],
    "latency": [Trial.steady],
}


def cpu_seconds(pids: list[int]) -> float:
    """Of them and their senders, except the JIT compiler's threads, which a JVM that has run for days no longer needs."""
    pids = [*pids, *processes.senders(*pids)]
    threads = [thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()]
    return float(sum(map(processes.cpu_seconds, pids)) - sum(map(compiler_seconds, threads)))


def compiler_seconds(thread: Path) -> float:
    try:
        return float(time_on_cpu(int(thread.name))) if "CompilerThre" in (thread / "comm").read_text() else 0.0
    except (FileNotFoundError, ProcessLookupError):     # another thread, which has exited
        return 0.0


def compare(model: Postgres, cluster: KafkaCluster, workload: Workload, rounds: int) -> dict[tuple[str, str], list[float]]:
    """The medians of the three sides, by tuning and figure."""
    samples: dict[tuple[str, str], list[list[float]]] = defaultdict(lambda: [[], [], []])
    with (closing(Topic(cluster, workload.topic)) as topic, debezium(model, cluster, workload) as theirs,
          outbox_relay(model, cluster, workload) as ours, logical_replica(model, cluster, workload) as replica):
        trials = [Trial(side, workload, topic) for side in (theirs, ours, replica)]
        for goal, measurements in MEASUREMENTS.items():
            for trial in trials:
                trial.side.tune(goal)
            for events, rows in WARM_UP[goal]:
                trials[0].deliver(events, rows)
            if goal == "throughput" and isinstance(workload, Updates):
                with processes.frozen(*theirs.outside()):
                    untuned = [trials[2].drain(BACKLOG)[0] for _ in range(rounds)]
                samples[goal, "Backlog with all indexes, events/s"] = [*samples[goal, BACKLOG_RATE][:2], untuned]
                replica.tune_table()
            for measure in measurements:
                measure(trials[0])      # also a warm-up
                for _ in range(rounds):
                    for number, trial in enumerate(trials):
                        with processes.frozen(*(theirs.outside() if number > 0 else [])):   # an idle Kafka Connect keeps polling
                            figures = measure(trial)
                        for name, value in figures.items():
                            samples[goal, name][number].append(value)
    return {case: [median(values) for values in sides] for case, sides in samples.items()}


def cells(sides: list[float] | None) -> list[str]:
    """Debezium's figure, and each other side's with its ratio to that."""
    def number(value: float) -> str:
        return f"{value:,.0f}" if value >= 10 else f"{value:.1f}" if value else ""

    def ratio(value: float) -> str:
        return "" if not value or not theirs else f"{value / theirs:.{2 if value / theirs >= 0.01 else 3}f}"

    theirs, *others = sides or [0.0, 0.0, 0.0]
    return [number(theirs), *(cell for value in others for cell in (number(value), ratio(value)))]


def run(pg: Postgres, rounds: int) -> None:
    with closing(KafkaCluster(pg.directory / "kafka_for_debezium", flags=[])) as cluster:
        cluster.start()
        results = [compare(pg, cluster, workload, rounds) for workload in WORKLOADS.values()]
    print(f"Debezium and outbox_relay with fsync on; CPU and WAL are per event; medians of {rounds} alternating rounds\n")
    for goal in MEASUREMENTS:
        columns = "".join(f" Debezium, {name} | outbox_relay | Ratio | Replica | Ratio |" for name in WORKLOADS)
        print(f"| Debezium tuned for {goal} |{columns}")
        print("|---|" + "---:|" * 5 * len(WORKLOADS))
        for name in dict.fromkeys(name for result in results for tuning, name in result if tuning == goal):
            print(f"| {name} | {' | '.join(cell for result in results for cell in cells(result.get((goal, name))))} |")
        print(flush=True)
