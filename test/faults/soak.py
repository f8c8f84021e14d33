"""A steady load for as long as you like: disk use stays bounded, nothing is left to vacuum, nobody waits for us."""

import os
import random
import threading
import time

import pytest

from harness import steady
from harness.steady import SteadyWriters
from harness.waiting import wait_until

RATE = 550          # events a second; a tenth is rolled back
ROWS = 50_000       # the open transaction keeps all their old versions: of few rows an update would have to pass thousands
RETENTION = 60      # seconds
MINUTES = float(os.environ.get("SOAK_MINUTES", 20))

# Of writers, and of whoever writes his first event in a new session, for a lock on a table of ours: nobody but workers
# takes one that a writer waits for. (For a page more at its end writers wait for each other, as in any table.)
WAITS = """
    SELECT extract(epoch FROM clock_timestamp() - w.waitstart)::float AS seconds, w.mode, c.relname,
           ARRAY(SELECT coalesce(nullif(application_name, ''), backend_type) || ': ' || query
                   FROM pg_stat_activity WHERE pid = ANY (pg_blocking_pids(w.pid))) AS held_by
      FROM pg_locks AS w JOIN pg_class AS c ON c.oid = w.relation
     WHERE w.waitstart IS NOT NULL AND w.locktype = 'relation' AND c.relnamespace = 'outbox'::regnamespace
       AND EXISTS (SELECT FROM pg_stat_activity WHERE pid = w.pid AND backend_type = 'client backend' AND application_name = '')
     ORDER BY seconds DESC LIMIT 1
"""
DISK_USE = "SELECT sum(pg_total_relation_size(oid))::bigint FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'r'"
CHANGED_ROWS = """
    SELECT sum(n_tup_upd + n_tup_del)::int FROM pg_stat_all_tables
     WHERE schemaname = 'outbox' AND relname ~ '^(event|progress|tally)_'
"""


class Watch:
    """Looks at the server from sessions of its own until the block ends."""

    def __init__(self, pg):
        self.pg = pg
        self.longest_wait = (0.0,)     # as WAITS has it
        self.sizes = []         # of the schema's tables, every second
        self.dumps = 0
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=run, daemon=True) for run in (self._waits, self._sizes, self._dumps, self._newcomers)]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        for thread in self._threads:
            thread.join(120)

    def _waits(self):
        with self.pg.connect(application_name="watch") as session:
            while not self._stop.wait(0.005):
                self.longest_wait = max(self.longest_wait, session.execute(WAITS).fetchone() or (0.0,), key=lambda wait: wait[0])

    def _sizes(self):
        with self.pg.connect(application_name="watch") as session:
            while not self._stop.wait(1):
                self.sizes.append(session.execute(DISK_USE).fetchone()[0])

    def _dumps(self):
        while not self._stop.wait(10):
            self.pg.run_client("pg_dump", "-f", "/dev/null")
            self.dumps += 1

    def _newcomers(self):
        """A session's first event takes locks that later ones do not need."""
        while not self._stop.wait(0.05):
            with self.pg.connect() as session:
                session.execute(steady.UPDATE, (random.randint(1, ROWS),))


@pytest.mark.long
@pytest.mark.server(bound=False, outbox_relay__retention=f"{RETENTION}s", autovacuum="off", fsync="on")
def test_a_soak_leaves_disk_use_bounded_nothing_to_vacuum_and_nobody_waiting(stage, note):
    stage.broker.declare(stage.queue, **{"x-queue-mode": "lazy"})      # in memory, millions of messages slow the broker down
    with stage.pg.connect() as session:
        steady.prepare(session, ROWS)
    with stage.pg.connect(autocommit=False) as held:
        held.execute("INSERT INTO steady (id, body) VALUES (100000, 'open all the time')")
        writers = SteadyWriters(stage.pg, RATE, keys=ROWS, threads=16)
        with Watch(stage.pg) as watch:
            time.sleep(MINUTES * 60)
        writers.stop()
        stage.wait_settled()
        kept = stage.pg.value("SELECT count(*) FROM outbox.slices WHERE kept_by::text ~ 'process'")
        held.commit()
    events = stage.pg.value("SELECT sum(version) FROM steady")
    stats = stage.stats()
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.event") == 0, 4 * RETENTION, "the log is empty", interval=1)

    settled = watch.sizes[3 * RETENTION:]       # from when the first slices had to go
    first, second = settled[:len(settled) // 2], settled[len(settled) // 2:]
    note(f"{MINUTES:g} min: {events} events, {stats['confirmed']} confirmed, {stats['republished']} repeated; at most "
         f"{max(first) / 1e6:.0f} MB in the first half, {max(second) / 1e6:.0f} MB in the second; longest wait of a writer for a lock "
         f"{watch.longest_wait[0] * 1000:.0f} ms {watch.longest_wait[1:] or ''}; {watch.dumps} dumps, {kept} slice kept for an open transaction")
    assert writers.failures == {}
    assert stage.broker.depth(stage.queue) == events
    assert max(second) < 1.3 * max(first)
    assert watch.longest_wait[0] < 1, "some milliseconds, on a machine with nothing else to do"
    assert kept == 1
    assert stage.pg.value(CHANGED_ROWS) == 0, "rolled back events are the only dead rows"
