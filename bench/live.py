"""Single-row transactions with fsync on: what each method of methods.py costs per event, and how fast it delivers."""

import math
import subprocess
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any

import psycopg
from matplotlib import rcParams
from matplotlib.figure import Figure

from backlog import connect, fresh_queues
from cost import time_on_cpu
from harness import processes
from latency import consuming
from methods import METHODS, WITHOUT_MESSAGES, Rig

ROWS, CLIENTS = 1000, 4
CREATE_TABLE = f"""CREATE TABLE live (id int PRIMARY KEY, version int, name text, body text) WITH (fillfactor = 70);
                   INSERT INTO live SELECT i, 0, 'bench', repeat('x', 400) FROM generate_series(0, {ROWS - 1}) AS i"""
UPDATE = "UPDATE live SET version = version + 1 WHERE id = {}"
FLAT_OUT = 0
TRANSACTIONS = {50: 200, 500: 1000, 2000: 3000, FLAT_OUT: 6000}      # by rate
PARTS = {"live": {(rate, method) for rate in TRANSACTIONS for method in [*WITHOUT_MESSAGES, "outbox_relay"]},
         "peers": {(rate, method) for rate in (500, FLAT_OUT) for method in METHODS if method != "capture only"}}
COLUMNS = {"Events/s": ",.0f", "Median latency, ms": ".2f", "Total CPU, µs": ",.0f", "Backend CPU, µs": ",.0f",
           "Lane CPU, µs": ",.0f", "WAL, bytes": ",.0f", "XIDs": ".2f"}

Sessions = list[psycopg.Connection[Any]]
Results = dict[tuple[int, str], dict[str, float]]


def write(rig: Rig, sessions: Sessions, rate: int, count: int) -> None:
    if rate == FLAT_OUT:
        script = UPDATE.format(f"(SELECT floor(random() * {ROWS})::int)")
        subprocess.run([rig.pg.bin / "pgbench", "-n", "-f-", f"-c{CLIENTS}", f"-t{count // CLIENTS}", rig.pg.dsn()],
                       input=script, text=True, check=True, stdout=subprocess.DEVNULL)
        return
    start = time.monotonic()

    def client(first: int) -> None:
        for number in range(first, count, CLIENTS):
            time.sleep(max(0.0, start + number / rate - time.monotonic()))
            sessions[first].execute(UPDATE.format(number % ROWS), prepare=False)

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))


def counters(rig: Rig, sessions: Sessions, daemons: list[int], lanes: list[int]) -> list[float]:
    """The running totals behind the last five COLUMNS."""
    assert rig.pg.process is not None
    postmaster = rig.pg.process.pid
    exited = processes.reaped_cpu_seconds(postmaster)     # pgbench's backends
    cpu = [exited + sum(map(time_on_cpu, [*processes.children(postmaster), *daemons])),
           exited + sum(time_on_cpu(session.info.backend_pid) for session in sessions),
           sum(map(time_on_cpu, lanes)) if lanes else math.nan]
    (log,) = sessions[0].execute("SELECT pg_current_wal_insert_lsn() - '0/0', pg_snapshot_xmax(pg_current_snapshot())")
    return [seconds * 1e6 for seconds in cpu] + [float(value) for value in log]


def transfer(rig: Rig, sessions: Sessions, method: str, rate: int, count: int) -> tuple[float, dict[str, int]]:
    """Returns the events per second until the last has arrived, and when each message did."""
    with consuming(rig.broker, rig.programs["bare_consumer"], 0 if method in WITHOUT_MESSAGES else count) as arrivals:
        began = time.monotonic()
        write(rig, sessions, rate, count)
        arrived = arrivals()
        return count / (time.monotonic() - began), arrived


def latency(rig: Rig, method: str, arrived: dict[str, int]) -> float:
    ids = ("SELECT event_id::text, xid::xid FROM outbox.event WHERE event_id = ANY (%s::uuid[])" if method == "outbox_relay"
           else "SELECT id, id::xid FROM unnest(%s::text[]) AS id")
    commits = rig.pg.execute(f"SELECT id, extract(epoch FROM pg_xact_commit_timestamp(xid)) * 1e6 FROM ({ids}) AS m (id, xid)",
                             (list(arrived),))
    return median(float(arrived[message] - at) / 1000 for message, at in commits)


def measure(rig: Rig, method: str, rates: list[int]) -> dict[int, list[float]]:
    rig.pg.execute(CREATE_TABLE)
    fresh_queues(rig.broker, ["default"])
    figures = {}
    with METHODS[method](rig) as daemons, ExitStack() as stack:
        sessions = [stack.enter_context(rig.pg.connect()) for _ in range(CLIENTS)]
        transfer(rig, sessions, method, 2000, ROWS)     # warms caches and writes full-page images
        lanes = rig.pg.pids("outbox_relay lane")
        for rate in rates:
            time.sleep(0.2)     # for backends to exit and progress to be recorded
            before = counters(rig, sessions, daemons, lanes)
            throughput, arrived = transfer(rig, sessions, method, rate, TRANSACTIONS[rate])
            time.sleep(0.2)
            costs = [(end - start) / TRANSACTIONS[rate] for start, end in zip(before, counters(rig, sessions, daemons, lanes))]
            figures[rate] = [throughput, latency(rig, method, arrived) if arrived else math.nan, *costs]
    rig.pg.execute("DROP TABLE live")
    return figures


def load_name(rate: int) -> str:
    return f"{rate:,}/s" if rate else "flat out"


def draw(results: Results, path: Path) -> None:
    rcParams["svg.fonttype"] = "none"
    figure = Figure(figsize=(11, 2.6), layout="constrained")
    panels = {"Events/s": FLAT_OUT, "Median latency, ms": 500, "Total CPU, µs": 500, "WAL, bytes": 500}
    methods = [method for method in reversed(METHODS) if (500, method) in results and method not in WITHOUT_MESSAGES]
    for axes, (column, rate) in zip(figure.subplots(ncols=len(panels), sharey=True), panels.items()):
        values = [results[rate, method][column] for method in methods]
        bars = axes.barh(methods, values, color=["tab:blue" if method == "outbox_relay" else "silver" for method in methods])
        axes.bar_label(bars, [format(value, COLUMNS[column]) for value in values], padding=3)
        axes.set(title=f"{column} ({load_name(rate)})", xticks=[], xlim=(0, max(values) * 1.3), frame_on=False)
    figure.savefig(path)


def run(rig: Rig, parts: list[str], rounds: int, plot: Path | None) -> None:
    cases = [(rate, method) for rate in TRANSACTIONS for method in METHODS if any((rate, method) in PARTS[part] for part in parts)]
    rig.pg.execute("SELECT outbox.pause_destination('relay', 'default')")
    connect(rig.pg, rig.broker)
    rig.pg.set(fsync="on", synchronous_commit="on", full_page_writes="on", track_commit_timestamp="on", wal_level="replica")
    rig.pg.restart()
    samples = defaultdict(list)
    for method in list(dict.fromkeys(method for _, method in cases)) * rounds:
        for rate, figures in measure(rig, method, [rate for rate, name in cases if name == method]).items():
            samples[rate, method].append(figures)
    results = {case: {column: float(median(values)) for column, *values in zip(COLUMNS, *samples[case])} for case in cases}

    print(f"Single-row updates with fsync on; CPU, WAL and XIDs are per event; medians of {rounds} alternating rounds\n")
    print(f"| Load | Method | {' | '.join(COLUMNS)} |\n|---|---|{'---:|' * len(COLUMNS)}")
    for (rate, method), row in results.items():
        cells = ["" if math.isnan(value) else format(value, COLUMNS[column]) for column, value in row.items()]
        print(f"| {load_name(rate)} | {method} | {' | '.join(cells)} |", flush=True)
    if plot:
        draw(results, plot)
    rig.pg.set(fsync="off", outbox_relay__amqp_url="")
