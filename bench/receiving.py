"""outbox.receive() with fsync on, beside PgQ, pgmq and LISTEN/NOTIFY.

Debian has no pgmq. To include it, set PGMQ_SQL to the file pgmq.sql of its source.
"""

import os
import select
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from harness.postgres import Postgres

Session = Any
DATABASE = "receiving"
EVENTS, BATCH = 20_000, 100
SINGLE_EVENTS = 500
AGED_EVENTS = 1_000_000
WAITERS, WAIT_SECONDS = 50, 30
PAYLOAD = "jsonb_build_object('n', i, 'text', repeat('x', 450))"
SERIES = "FROM generate_series(1, %s::int) AS i"
INSTALL = """CREATE EXTENSION outbox_relay;
             SELECT outbox.drop_relay('default'), outbox.create_relay('c', '{"consumer": "postgres"}')"""


class Queue(NamedTuple):
    name: str
    fill: Callable[[Session, int], None]
    take_batch: Callable[[Session], int]        # in one transaction


def ids_of(cursor: Any) -> list[int]:
    """The first column. The payloads have arrived too, but decoding them in Python would take longer than the queries."""
    return [int(cursor.pgresult.get_value(row, 0)) for row in range(cursor.rowcount)]


def fill_log(session: Session, events: int) -> None:
    session.execute(f"SELECT count(outbox.emit('t', {PAYLOAD}, 'thing', i::text)) {SERIES}", (events,))


def take_from_relay(session: Session) -> int:
    cursor = session.execute("SELECT event_id, payload FROM outbox.receive('c', %s)", (BATCH,))
    ids = [cursor.pgresult.get_value(row, 0) for row in range(cursor.rowcount)]
    session.execute("SELECT outbox.ack_events('c', %s)", (f"{{{b','.join(ids).decode()}}}",))
    return len(ids)


def fill_pgq(session: Session, events: int) -> None:
    """A batch of PgQ is what was committed between two ticks."""
    for _ in range(events // BATCH):
        session.execute(f"SELECT count(pgq.insert_event('q', 't', {PAYLOAD}::text)) {SERIES}", (BATCH,))
        session.execute("SELECT pgq.force_tick('q'), pgq.ticker('q')")


def take_from_pgq(session: Session) -> int:
    batch, = session.execute("SELECT pgq.next_batch('q', 'c')").fetchone()
    ids = ids_of(session.execute("SELECT ev_id, ev_data FROM pgq.get_batch_events(%s)", (batch,)))
    session.execute("SELECT pgq.finish_batch(%s)", (batch,))
    return len(ids)


def fill_pgmq(session: Session, events: int) -> None:
    session.execute(f"SELECT count(*) FROM pgmq.send_batch('q', ARRAY(SELECT {PAYLOAD} {SERIES}))", (events,))


def take_from_pgmq(session: Session) -> int:
    ids = ids_of(session.execute("SELECT msg_id, message FROM pgmq.read('q', 60, %s)", (BATCH,)))
    session.execute("SELECT pgmq.delete('q', %s::bigint[])", (f"{{{','.join(map(str, ids))}}}",))
    return len(ids)


def fill_table(session: Session, events: int) -> None:
    session.execute(f"TRUNCATE plain, position RESTART IDENTITY; INSERT INTO plain (payload) SELECT {PAYLOAD} {SERIES % events}")


def take_from_table(session: Session) -> int:
    """What no queue can beat. It would miss rows that commit late."""
    ids = ids_of(session.execute("SELECT id, payload FROM plain WHERE id > (SELECT coalesce(max(id), 0) FROM position)"
                                 " ORDER BY id LIMIT %s", (BATCH,)))
    session.execute("INSERT INTO position VALUES (%s)", (ids[-1],))
    return len(ids)


RELAY = Queue("outbox.receive() and ack_events()", fill_log, take_from_relay)


def create_queues(session: Session) -> list[Queue]:
    session.execute(INSTALL)
    session.execute("CREATE EXTENSION pgq; SELECT pgq.create_queue('q'), pgq.register_consumer('q', 'c')")
    session.execute("CREATE TABLE plain (id bigserial PRIMARY KEY, payload json); CREATE TABLE position (id bigint PRIMARY KEY)")
    queues = [RELAY, Queue("A plain SELECT and one INSERT", fill_table, take_from_table),
              Queue("PgQ", fill_pgq, take_from_pgq)]
    if script := os.environ.get("PGMQ_SQL"):
        session.execute(Path(script).read_bytes())
        session.execute("SELECT pgmq.create('q')")
        queues.append(Queue("pgmq", fill_pgmq, take_from_pgmq))
    return queues


def drain(session: Session, queue: Queue, events: int) -> tuple[float, float]:
    """Events per second, and the bytes of WAL that each costs to consume."""
    queue.fill(session, events)
    session.execute("ANALYZE")
    before, = session.execute("SELECT pg_current_wal_insert_lsn()").fetchone()
    began, taken = time.monotonic(), 0
    while taken < events:
        with session.transaction():
            taken += queue.take_batch(session)
    seconds = time.monotonic() - began
    return events / seconds, float(session.execute("SELECT pg_current_wal_insert_lsn() - %s", (before,)).fetchone()[0]) / events


def delay_of(writer: Session, write: str, wait: Callable[[], object], pool: ThreadPoolExecutor) -> float:
    """Seconds from the start of the commit until the waiting client has the row."""
    def arrival() -> float:
        wait()
        return time.monotonic()

    arrived = pool.submit(arrival)
    writer.execute("BEGIN")
    writer.execute(write, (1,))
    time.sleep(0.01)
    began = time.monotonic()
    writer.execute("COMMIT")
    return arrived.result() - began


def latencies(pg: Postgres, writer: Session) -> list[float]:
    writer.execute("CREATE TABLE notified (id bigserial PRIMARY KEY, payload jsonb)")
    notify = (f"WITH new AS (INSERT INTO notified (payload) SELECT {PAYLOAD} {SERIES} RETURNING id)"
              " SELECT pg_notify('n', id::text) FROM new")
    emit = f"SELECT outbox.emit('t', {PAYLOAD}, 'thing', i::text) {SERIES}"
    with pg.connect(DATABASE) as listener, pg.connect(DATABASE, autocommit=False) as client, ThreadPoolExecutor(1) as pool:
        def listen() -> None:
            while (notice := listener.pgconn.notifies()) is None:
                select.select([listener], [], [])
                listener.pgconn.consume_input()
            listener.execute("SELECT payload::text FROM notified WHERE id = %s", (int(notice.extra),)).fetchall()

        received: list[Any] = []

        def receive() -> None:
            received[:] = client.execute("SELECT event_id, payload::text FROM outbox.receive('c', wait => '10 s')").fetchall()
            assert received

        listener.execute("LISTEN n")
        delays = []
        for _ in range(SINGLE_EVENTS):
            delays.append((delay_of(writer, emit, receive, pool), delay_of(writer, notify, listen, pool)))
            client.execute("SELECT outbox.ack_events('c', %s)", ([event_id for event_id, _ in received],))
            client.commit()
    return [1000 * median(column) for column in zip(*delays)]


def rates_under_a_snapshot(pg: Postgres, session: Session, rounds: int) -> list[float]:
    """The first rate is that of a new database, so that the two sides of a round are close in time."""
    pg.execute("CREATE DATABASE young")
    with pg.connect(DATABASE) as old, pg.connect("young") as young:
        young.execute(INSTALL)
        old.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        for _ in range(10):
            drain(session, RELAY, AGED_EVENTS // 10)
        rates = [[drain(each, RELAY, EVENTS)[0] for each in (young, session)] for _ in range(2 * rounds)]
    pg.execute("DROP DATABASE young WITH (FORCE)")
    return [median(column) for column in zip(*rates)]


def cost_of_waiting(pg: Postgres, session: Session) -> tuple[float, int]:
    """The share of a core that the server takes, and the transaction IDs that it uses."""
    def cpu_seconds() -> float:
        return sum(int(Path(f"/proc/{pid}/schedstat").read_text(encoding="ascii").split()[0])
                   for pid in pids if Path(f"/proc/{pid}").exists()) / 1e9

    next_xid = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint"
    with ExitStack() as stack, ThreadPoolExecutor(WAITERS) as pool:
        clients = [stack.enter_context(pg.connect(DATABASE)) for _ in range(WAITERS)]
        for client in clients:
            client.execute("SELECT FROM outbox.receive('c')")
        pids = [pid for pid, in session.execute("SELECT pid FROM pg_stat_activity")]
        xid, cpu = session.execute(next_xid).fetchone()[0], cpu_seconds()
        wait = f"SELECT FROM outbox.receive('c', wait => '{WAIT_SECONDS} s')"
        for call in [pool.submit(client.execute, wait) for client in clients]:
            call.result()
        share = (cpu_seconds() - cpu) / WAIT_SECONDS
    return share, session.execute(next_xid).fetchone()[0] - xid


def run(pg: Postgres, rounds: int) -> None:
    pg.execute(f"CREATE DATABASE {DATABASE}")
    pg.set(fsync="on")
    with pg.connect(DATABASE) as session:
        queues = create_queues(session)
        print(f"Draining {EVENTS:,} events in batches of {BATCH} with fsync on, medians of {rounds} alternating rounds\n")
        print("| Queue | Events/s | WAL per event, bytes |\n|---|---:|---:|")
        for queue, results in zip(queues, zip(*([drain(session, each, EVENTS) for each in queues] for _ in range(rounds)))):
            rate, wal = map(median, zip(*results))
            print(f"| {queue.name} | {rate:,.0f} | {wal:,.0f} |", flush=True)
        ours, notify = latencies(pg, session)
        print(f"\nMedian latency: {ours:.2f} ms, and {notify:.2f} ms with NOTIFY and SELECT ({ours / notify:.2f})", flush=True)
        share, xids = cost_of_waiting(pg, session)
        print(f"{WAITERS} waiting clients: {share:.2%} of a core, and {xids} transaction IDs", flush=True)
        first, last = rates_under_a_snapshot(pg, session, rounds)
        print(f"Under an old snapshot: {first:,.0f} events/s, and {last:,.0f} after {AGED_EVENTS:,} ({last / first:.2f})\n")
    pg.set(fsync="off")
    pg.execute(f"DROP DATABASE {DATABASE} WITH (FORCE)")
