"""Pulling the SQL edition, whose source keeps each event until it is delivered, against the last release."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from harness import processes, releases, roles, sources, sql_edition
from harness.broker import Broker
from harness.postgres import Postgres
from harness.waiting import wait_until
from latency import consuming

BACKLOG, RATE, EVENTS, KEPT = 20_000, 50, 300, 1_000_000
QUEUE = "bench_default"
PULL = "remote.sql_edition_event"
TABLE = "CREATE TABLE item (id bigserial PRIMARY KEY, body text); SELECT outbox.track('item')"
INSERT = "INSERT INTO item (body) SELECT repeat('x', 450) FROM generate_series(1, %s::int) RETURNING id::text"
IS_EMPTY = """SELECT NOT EXISTS (TABLE outbox.sql_edition_event)
                 AND NOT EXISTS (SELECT FROM outbox.sql_edition_kept WHERE pull_order > 0)"""
# The puller releases only positive numbers, so these rows stay.
FILL_KEPT = f"""
    INSERT INTO outbox.sql_edition_kept (pull_order, pulled_at, id, event_id, event_type, payload, initiator_type, created_at)
    SELECT -n, now(), -n, gen_random_uuid(), 't', to_json(repeat('x', 500)), 'USER', now() FROM generate_series(1, {KEPT}) AS n"""


class Side:
    """A source and its second server, of one release."""

    def __init__(self, pg: Postgres, source: Postgres, broker: Broker) -> None:
        self.pg, self.source, self.broker = pg, source, broker

    @contextmanager
    def pulling(self) -> Iterator[None]:
        self.broker.delete(queues=[QUEUE])
        self.broker.declare(QUEUE)
        sources.adopt(self.pg, PULL)
        yield
        wait_until(self.is_drained, 300)
        self.pg.execute(f"SELECT outbox.untrack('{PULL}')")
        wait_until(lambda: not self.pg.pids("outbox_relay pull"))

    def is_drained(self) -> bool:
        return bool(self.source.value(IS_EMPTY))

    def puller_seconds(self) -> float:
        pids = self.source.execute("SELECT pid FROM pg_stat_activity WHERE usename = 'plane'")
        return float(sum(processes.cpu_seconds(pid) for pid, in pids))

    @contextmanager
    def counting_wal(self, result: list[float], events: int) -> Iterator[None]:
        """That of the application's row, its event, the pull, and the vacuum afterwards."""
        self.source.execute("VACUUM")
        start = self.source.value("SELECT pg_current_wal_insert_lsn()")
        yield
        self.source.execute("VACUUM")
        result.append(float(self.source.value("SELECT pg_current_wal_insert_lsn() - %s", (start,))) / events)

    def backlog(self) -> list[float]:
        """Events per second from the first message in the queue to the last, and WAL bytes per event."""
        result: list[float] = []
        with self.counting_wal(result, BACKLOG):
            self.source.execute(INSERT, (BACKLOG,))
            self.source.execute("ANALYZE")
            with self.broker.connect() as connection, self.pulling():
                channel = connection.channel()

                def depth() -> int:
                    return int(channel.queue_declare(QUEUE, passive=True).method.message_count)

                first = wait_until(depth, 60, interval=0.02)
                began = time.monotonic()
                wait_until(lambda: depth() >= BACKLOG, 300, interval=0.05)
                result.append((BACKLOG - first) / (time.monotonic() - began))
        return result

    def live(self, consumer: Path) -> list[float]:
        """The median milliseconds from before the INSERT to the consumer, and the puller's microseconds and WAL bytes per event."""
        result: list[float] = []
        sent = []
        with self.counting_wal(result, EVENTS), self.pulling(), consuming(self.broker, consumer, EVENTS) as arrivals:
            time.sleep(1)
            start, cpu = time.time(), self.puller_seconds()
            for number in range(EVENTS):
                time.sleep(max(0.0, start + number / RATE - time.time()))
                sent.append(time.time())
                self.source.execute(INSERT, (1,))
            cpu = self.puller_seconds() - cpu
            result.append(median(arrived / 1000 - began * 1000 for began, arrived in zip(sent, sorted(arrivals().values()))))
            result.append(cpu * 1e6 / EVENTS)
        return result

    def source_cpu(self, rows_at_analyze: int | None, rows: int) -> float:
        """Microseconds of the puller's sessions per event. Without a number of rows, the statistics are fresh."""
        self.source.execute(INSERT, (rows if rows_at_analyze is None else rows_at_analyze,))
        self.source.execute("VACUUM ANALYZE outbox.sql_edition_event")
        self.source.execute(INSERT, (0 if rows_at_analyze is None else rows - rows_at_analyze,))
        with self.pulling():
            wait_until(self.is_drained, 300)
            return self.puller_seconds() * 1e6 / rows


@contextmanager
def side(model: Postgres, broker: Broker, name: str, programs: Path, script: str) -> Iterator[Side]:
    settings = {"shared_preload_libraries": "", "fsync": "on", "shared_buffers": "256MB", "autovacuum": "off",
                "max_wal_size": "8GB"}
    source = Postgres(model.directory.parent / f"source-{name}", model.bin / "pg_config", settings).create()
    pg = Postgres(model.directory.parent / f"second-{name}", programs / "pg_config",
                  model.settings | {"fsync": "on", "outbox_relay.amqp_url": broker.url()}).create()
    try:
        sources.open_source(source).execute("GRANT CREATE ON DATABASE postgres TO plane")
        sources.as_owner(source, script + TABLE)
        sources.import_tables(pg.start().install(), source.port)
        roles.run(pg, "puller", "IMPORT FOREIGN SCHEMA outbox LIMIT TO (sql_edition_event) FROM SERVER source INTO remote")
        yield Side(pg, source, broker)
    finally:
        pg.remove()
        source.remove()


def print_cpu(released: Side, current: Side) -> None:
    print(f"\n| The source's statistics | Its CPU per event in {releases.LATEST}, µs | Now |\n|---|---:|---:|")
    for name, rows in ("Fresh", None), ("Of 10 rows", 10), ("Of an empty table", 0):
        before = released.source_cpu(rows, 3000 if rows == 0 else BACKLOG)     # its cost grows with the square
        print(f"| {name} | {before:.0f} | {current.source_cpu(rows, BACKLOG):.0f} |")
    current.source.execute(FILL_KEPT)
    print(f"| Of an empty table, beside {KEPT:,} kept rows | | {current.source_cpu(0, BACKLOG):.0f} |", flush=True)


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    release = releases.LATEST
    with side(pg, broker, "released", releases.programs(release), sql_edition.released_script(release)) as released, \
         side(pg, broker, "current", pg.bin, sql_edition.SCRIPT) as current:
        results = [[each.backlog() + each.live(programs["bare_consumer"]) for each in (released, current)] for _ in range(rounds)]
        print(f"Pulling the SQL edition; medians of {rounds} alternating rounds\n")
        print(f"| | {release} | Now | Ratio |\n|---|---:|---:|---:|")
        for number, name in enumerate(("Backlog, events/s", "Its WAL at the source, bytes per event",
                                       f"Median latency at {RATE} events/s, ms", "Its CPU time at the source, µs per event",
                                       "Its WAL at the source, bytes per event")):
            before, now = (median(pair[each][number] for pair in results) for each in (0, 1))
            print(f"| {name} | {before:,.1f} | {now:,.1f} | {now / before:.2f} |", flush=True)
        print_cpu(released, current)
    broker.delete(queues=[QUEUE])
    print()
