"""Scheduled events with fsync on: the cost of a call, the lateness, and the release of many at once."""

import time
from statistics import median
from typing import Any

from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until

Session = Any
DATABASE = "scheduling"
CALLS, WAITING, TIMED = 20_000, 1_000_000, 2000
EVENT = "'t', jsonb_build_object('n', i, 'text', repeat('x', 450)), 'thing', i::text"
EMIT = f"SELECT count(outbox.emit({EVENT})) FROM generate_series(1, %s::int) AS i"
SCHEDULE = f"SELECT count(outbox.schedule(%s::text || i, now() + %s::interval, {EVENT})) FROM generate_series(1, %s::int) AS i"
SPREAD = """
    SELECT count(outbox.schedule('timed' || i, due, 'timed', to_jsonb(due)))
      FROM generate_series(1, %s::int) AS i, LATERAL (SELECT now() + interval '2 s' + i * interval '10 ms') AS d (due)"""
LATENESS = """
    SELECT percentile_cont('{0.5, 0.99}'::float8[]) WITHIN GROUP (
               ORDER BY 1000 * extract(epoch FROM pg_xact_commit_timestamp(xmin) - (payload #>> '{}')::timestamptz))
      FROM outbox.event WHERE event_type = 'timed'"""


def seconds_of(session: Session, sql: str, *parameters: object) -> float:
    began = time.monotonic()
    session.execute(sql, parameters)
    return time.monotonic() - began


def release(pg: Postgres, session: Session, events: int) -> tuple[float, float]:
    """Seconds from the commit until the last event is in the log, and the scheduler's peak memory in MB."""
    session.execute("TRUNCATE outbox.scheduled_event; SELECT outbox.schedule('keep', now() + '1 day', 't', '{}')")
    memory = PeakMemory(*wait_until(lambda: pg.pids("outbox_relay scheduler", DATABASE)))
    session.execute("CHECKPOINT")
    session.execute(SCHEDULE, ("due", "0", events))
    began = time.monotonic()
    while session.execute("SELECT 1 FROM outbox.scheduled WHERE key = %s", (f"due{events}",)).fetchone():
        time.sleep(0.02)
    return time.monotonic() - began, memory.finish() / 2 ** 20


def run(pg: Postgres, rounds: int) -> None:
    pg.execute(f"CREATE DATABASE {DATABASE}")
    pg.set(fsync="on", track_commit_timestamp="on")
    pg.restart()
    with pg.connect(DATABASE) as session:
        session.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default')")
        samples = [(seconds_of(session, EMIT, CALLS), seconds_of(session, SCHEDULE, f"{n}/", "1 day", CALLS))
                   for n in range(rounds)]
        emit, schedule = median(each[0] for each in samples), median(each[1] for each in samples)
        print(f"schedule() takes {1e6 * schedule / CALLS:.1f} µs, and emit() {1e6 * emit / CALLS:.1f} µs ({schedule / emit:.2f})")
        session.execute(SCHEDULE, ("waiting", "1 day", WAITING))
        session.execute("CHECKPOINT")       # or writing those rows out would be measured
        session.execute(SPREAD, (TIMED,))
        time.sleep(4 + TIMED / 100)
        print("Lateness beside {:,} waiting events: median {:.1f} ms, p99 {:.1f} ms".format(
            WAITING, *session.execute(LATENESS).fetchone()[0]))
        print("\n| Due at once | Release, s | Bulk emit(), s | Memory, MB |\n|---:|---:|---:|---:|")
        for events in 100_000, 1_000_000:
            seconds, memory = release(pg, session, events)
            print(f"| {events:,} | {seconds:.2f} | {seconds_of(session, EMIT, events):.2f} | {memory:.0f} |", flush=True)
    pg.set(fsync="off", track_commit_timestamp=None)
    pg.execute(f"DROP DATABASE {DATABASE} WITH (FORCE)")
