"""Eight clients of a relay with a consumer, behind PgBouncer: each event takes effect exactly once, and in order."""

import random
import subprocess
import sys
import time
from collections import Counter

import pytest

from harness import faulty_client, handlers, seeds
from harness.clients import alter_relay, assert_counted_once, create_relay, wait_lanes
from harness.pgbouncer import pgbouncer
from harness.waiting import wait_until

CLIENTS, KEYS = 8, 40
DIFFERENCES = """
    SELECT count(*) FILTER (WHERE effects = 0), count(*) FILTER (WHERE effects > 1), count(*) FILTER (WHERE logged = 0)
      FROM (SELECT count(*) FILTER (WHERE is_logged) AS logged, count(*) FILTER (WHERE NOT is_logged) AS effects
              FROM (SELECT event_id, true FROM outbox.event WHERE event_type NOT IN ('kills', 'fails')
                    UNION ALL SELECT event_id, false FROM app.effect) AS e (event_id, is_logged) GROUP BY event_id) AS counts"""
OUT_OF_ORDER = """
    SELECT count(*) FROM (SELECT n, row_number() OVER (PARTITION BY key ORDER BY place) FROM app.effect WHERE event_type = 't') AS e
     WHERE n <> row_number"""


class Clients:
    def __init__(self, port, chance):
        self._conninfo, self._chance = f"host=127.0.0.1 port={port} user=app dbname=postgres", chance
        self.processes = [self._start() for _ in range(CLIENTS)]
        self.restarts = 0

    def _start(self):
        return subprocess.Popen([sys.executable, "-m", "harness.faulty_client", self._conninfo, str(self._chance.random())])

    def restart_the_dead(self):
        for number, process in enumerate(self.processes):
            if process.poll() is not None:
                self.processes[number] = self._start()
                self.restarts += 1

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()


@pytest.mark.parametrize("rounds", [24, pytest.param(240, marks=pytest.mark.long)])
def test_every_effect_happens_once_and_in_order(brokerless, note, rounds):
    pg, chance, done = brokerless, random.Random(seeds.chosen()), Counter()
    create_relay(pg, lanes=4, max_attempts=1000)
    pg.execute(faulty_client.SCHEMA)
    poison = []

    def disturb(number):
        if number % 12 == 3:
            poison.extend(pg.value("SELECT outbox.emit(%s, '{}', 'poison', %s)::text", (kind, f"{kind} {number}"))
                          for kind in ("kills", "fails"))
            return "pairs of poison events"
        if number % 12 == 6:
            alter_relay(pg, lanes=3 if number % 24 == 6 else 4)
            return "changes of lanes"
        if number % 12 == 9:
            pg.restart("immediate")
            return "server crashes"
        chance.choice(clients.processes).kill()
        return "client kills"

    def is_finished():
        clients.restart_the_dead()
        for event_id, in pg.execute("SELECT event_id::text FROM outbox.parked WHERE entity_type = 'poison' AND state = 'parked'"):
            pg.execute("SELECT outbox.skip_event('relay', 'c', %s)", (event_id,))
        return pg.value("SELECT sum(backlog + parked) = 0 FROM outbox.stats()")

    with pgbouncer(pg, "app", 6, login_retry=1) as port:
        clients = Clients(port, chance)
        try:
            for number in range(rounds):
                handlers.emit(pg, KEYS, 5, first=1 + 5 * number)
                time.sleep(0.5)
                done[disturb(number)] += 1
                is_finished()
            wait_until(is_finished, 300, "the clients have caught up", interval=0.2)
            wait_lanes(pg, "count(*) = 4")
        finally:
            clients.close()
    lost, repeated, invented = pg.execute(DIFFERENCES)[0]
    note(f"{pg.value('SELECT count(*) FROM app.effect')} effects; {dict(done)}, {clients.restarts} client restarts;"
         f" {lost} lost, {repeated} repeated, {pg.value(OUT_OF_ORDER)} out of order")
    assert (lost, repeated, invented, pg.value(OUT_OF_ORDER)) == (0, 0, 0, 0)
    assert pg.value("SELECT count(DISTINCT event_type) FROM app.effect") == 3
    assert sorted(poison) == sorted(event_id for event_id, in pg.execute("SELECT event_id::text FROM outbox.parked"))
    assert_counted_once(pg)
