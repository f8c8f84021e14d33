"""Looks for lost wake-ups. The application's next commit would hide one, so these events have a database of their own."""

import time

from harness.waiting import wait_until

DATABASE = "probes"
LANES = 5
LOST_AFTER = 8      # seconds: before the poll, and before the keeper looks at a consumer's lanes again
SETUP = f"""
    CREATE EXTENSION outbox_relay;
    CREATE ROLE prober;
    CREATE FUNCTION ignore(event jsonb) RETURNS void LANGUAGE sql AS '';
    SELECT outbox.drop_relay('default'),
           outbox.create_relay('handler', '{{"lanes": {LANES}, "handler": "public.ignore", "role": "prober"}}'),
           outbox.create_relay('broker', '{{"lanes": {LANES}, "exchange": "amq.fanout", "on_unroutable": "discard"}}'),
           outbox.create_relay('consumer', '{{"lanes": {LANES}, "consumer": "prober"}}')"""


class Probes:
    def __init__(self, pg, sessions, findings):
        pg.execute(f"CREATE DATABASE {DATABASE}")
        self._writer, self._client = (sessions.enter_context(pg.connect(DATABASE)) for _ in range(2))
        self._writer.execute(SETUP)
        self._findings = findings

    def send(self, chance):
        """The commits are so close that they meet the lanes in every phase of a read. Nothing follows the last one."""
        for _ in range(chance.randint(1, 8)):
            time.sleep(chance.uniform(0, 0.003))
            self._writer.execute("SELECT outbox.emit('t', '{}', 'probe', key) FROM unnest(%s::text[]) AS key",
                                 (chance.choices([None, *"abcdefgh"], k=chance.choice((1, 1, 1, 3, 20))),))
        wait_until(lambda: self._writer.execute("SELECT sum(backlog) FROM outbox.stats()").fetchone() == (0,), LOST_AFTER,
                   "the probes are delivered", interval=0.02)
        self._findings.count("probes of wake-ups")

    def receive(self, _):
        with self._client.transaction():
            self._client.execute("SELECT outbox.ack_events('consumer', array_agg(event_id))"
                                 "  FROM outbox.receive('consumer', 100, %s)", (f"{2 * LOST_AFTER} s",))
