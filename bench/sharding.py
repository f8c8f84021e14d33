"""The CPU time per event of each node of a Citus cluster, with one to three workers that each get the same load."""

import os
import random
from pathlib import Path
from statistics import median

from harness import citus, processes
from harness.http_servers import Nginx
from harness.postgres import Postgres
from harness.waiting import wait_until

ROWS, TRANSACTIONS_PER_WORKER, ROWS_PER_TRANSACTION = 60_000, 600, 20
UPDATE = "UPDATE {} SET n = n + 1 WHERE tenant = %s"


def cpu_seconds(node: Postgres) -> float:
    """Of the server's processes and their senders, including those that have exited."""
    def ticks(pid: int) -> int:
        try:
            fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
            return sum(map(int, fields[11:15])) + sum(map(ticks, processes.children(pid)))
        except OSError:
            return 0

    assert node.process
    return ticks(node.process.pid) / os.sysconf("SC_CLK_TCK")


def microseconds_per_row(cluster: citus.Cluster, table: str) -> tuple[float, float]:
    """Of the coordinator, and of all workers together. Each transaction changes the rows of two tenants."""
    nodes, transactions = [cluster.coordinator, *cluster.workers], TRANSACTIONS_PER_WORKER * len(cluster.workers)
    before = [cpu_seconds(node) for node in nodes]
    with cluster.coordinator.connect() as session:
        for _ in range(transactions):
            with session.transaction():
                for tenant in random.sample(range(ROWS * 2 // ROWS_PER_TRANSACTION), 2):
                    session.execute(UPDATE.format(table), (tenant,))
        for worker in cluster.workers:
            worker.execute("CALL outbox.drain_destination('webhook', 'w')")
        used = [1e6 * (cpu_seconds(node) - start) / transactions / ROWS_PER_TRANSACTION for node, start in zip(nodes, before)]
    return used[0], sum(used[1:])


def measure(pg: Postgres, url: str, workers: int, rounds: int) -> str:
    servers: list[Postgres] = []

    def make_server(**settings: str) -> Postgres:
        servers.append(Postgres(pg.directory / f"citus{workers}.{len(servers)}", pg.bin / "pg_config", settings).create())
        return servers[-1]

    try:
        cluster = citus.Cluster(make_server, workers).install()
        coordinator = cluster.coordinator
        for table in "untracked", "tracked":
            coordinator.execute(f"CREATE TABLE {table} (tenant int, id int, n int, body text, PRIMARY KEY (tenant, id))")
            coordinator.execute(f"SELECT create_distributed_table('{table}', 'tenant')")
            coordinator.execute(f"INSERT INTO {table} SELECT i * 2 / {ROWS_PER_TRANSACTION}, i, 0, repeat('x', 400)"
                                f" FROM generate_series(0, {ROWS - 1}) AS i")
        coordinator.execute("SELECT outbox.create_webhook('w', %s, %s)", (url, '{"body": "batch"}'))
        cluster.distribute()
        coordinator.execute("SELECT outbox.track('tracked')")
        wait_until(lambda: not cluster.problems())
        samples = [(*microseconds_per_row(cluster, "untracked"), *microseconds_per_row(cluster, "tracked")) for _ in range(rounds)]
        figures = " | ".join(f"{median(column):.0f}" for column in zip(*samples))
        return f"| {workers} | {figures} | {median(each[3] / each[1] for each in samples):.2f} |"
    finally:
        for server in servers:
            server.remove()


def run(pg: Postgres, rounds: int) -> None:
    if not citus.is_installed():
        print("Citus is not installed in this PostgreSQL.\n")
        return
    print("| Workers | Untracked: coordinator, µs | Workers, µs | Tracked: coordinator, µs | Workers, µs | Ratio of the workers |\n"
          "|---:|---:|---:|---:|---:|---:|")
    with Nginx(pg.directory / "citus_receiver", "return 204;") as receiver:
        for workers in 1, 2, 3:
            print(measure(pg, receiver.url, workers, rounds), flush=True)
