"""The cost of a backfill at two table sizes against that of capturing an insert, and the growth of reconcile."""

import time
from statistics import median

from harness import jobs, processes
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until

SIZES = 100_000, 1_000_000
TABLE = """
    DROP TABLE IF EXISTS source; DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay;
    CREATE OR REPLACE FUNCTION ignore(jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
    SELECT outbox.drop_relay('default');
    CREATE TABLE source (id bigint PRIMARY KEY, name text, owner uuid, amount numeric, updated_at timestamptz)"""
INSERT = "INSERT INTO source SELECT i, 'row ' || i, md5(i::text)::uuid, i, now() FROM generate_series(1, {}) AS i"
TRACK = "SELECT outbox.track('source')"


def seconds(pg: Postgres, statement: str) -> float:
    started = time.monotonic()
    pg.execute(statement)
    return time.monotonic() - started


def measure(pg: Postgres, rows: int) -> tuple[float, ...]:
    """Microseconds per row of capture and of the job worker's CPU, rows per second, and the worker's memory in MB."""
    pg.execute(f"{TABLE}; {TRACK}")
    tracked = seconds(pg, INSERT.format(rows))
    pg.execute(TABLE)
    untracked = seconds(pg, INSERT.format(rows))
    pg.execute(f"""{TRACK}; SELECT outbox.create_relay('sink', '{{"handler": "public.ignore"}}')""")
    idle = jobs.backfill(pg, "source", relay="sink", max_rate=1)    # keeps the worker alive to be measured
    worker, = wait_until(lambda: pg.pids("outbox_relay jobs"))
    memory = PeakMemory(worker)
    job = jobs.backfill(pg, "source", relay="sink")
    jobs.wait(pg, job, timeout=600)
    result = ((tracked - untracked) / rows * 1e6, processes.cpu_seconds(worker) / rows * 1e6,
              float(jobs.show(pg, job, "rate")), memory.finish() / 2 ** 20)
    pg.execute("SELECT outbox.cancel_job(%s)", (idle,))
    processes.wait_ended([worker])
    return result


def run(pg: Postgres, rounds: int) -> None:
    results = [[measure(pg, rows) for rows in SIZES] for _ in range(rounds)]
    print("| Rows | Capture, µs/row | Backfill CPU, µs/row | Ratio | Rows/s | Memory, MB |\n|---|---|---|---|---|---|")
    for rows, samples in zip(SIZES, zip(*results)):
        capture, backfill, rate, memory = (median(column) for column in zip(*samples))
        print(f"| {rows:,} | {capture:.1f} | {backfill:.1f} | {backfill / capture:.1f} | {rate:,.0f} | {memory:.0f} |")
    for rows in 3000, 12_000, 48_000:
        pg.execute(f"{TABLE}; {INSERT.format(rows)}; {TRACK}")
        took = seconds(pg, "SELECT count(*) FROM outbox.reconcile('source', '2000-01-01')")
        print(f"reconcile of {rows:,} rows: {took:.2f} s", flush=True)
    pg.execute("DROP TABLE source; DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay")
