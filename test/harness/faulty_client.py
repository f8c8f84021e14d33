"""A client of the relay `c` that fails in every way it can: python -m harness.faulty_client CONNINFO SEED.

It writes a tracked table before receive(), and a tracked copy of each event after it.
"""

import os
import random
import sys
import time
from contextlib import suppress

import psycopg

SCHEMA = """
    CREATE TABLE app.visit (id bigserial PRIMARY KEY);
    CREATE TABLE app.effect (place bigserial PRIMARY KEY, event_id uuid, event_type text, key text, n int);
    CREATE TABLE app.echo (id bigserial PRIMARY KEY);
    GRANT ALL ON ALL TABLES IN SCHEMA app TO app;
    GRANT ALL ON ALL SEQUENCES IN SCHEMA app TO app;
    SELECT outbox.track('app.visit'), outbox.track('app.echo')"""
RECEIVE = "SELECT event_id, event_type, entity_id, (payload ->> 'n')::int FROM outbox.receive('c', %s, '200 ms')"


def run_batch(session, chance):
    if chance.random() < 0.1:
        session.execute("INSERT INTO app.visit DEFAULT VALUES")
    events = session.execute(RECEIVE, (chance.choice([1, 10, 50]),)).fetchall()
    handled = []
    for event in events:
        event_id, event_type, *_ = event
        if event_type == "kills":
            os._exit(1)
        if event_type == "fails" or chance.random() < 0.003:
            session.execute("SELECT outbox.ack_events('c', %s, %s, 'it broke')", (handled, event_id))
            break
        session.execute("INSERT INTO app.effect (event_id, event_type, key, n) VALUES (%s, %s, %s, %s)", event)
        handled.append(event_id)
        if event_type == "t" and chance.random() < 0.1:
            session.execute("INSERT INTO app.echo DEFAULT VALUES")
    else:
        session.execute("SELECT outbox.ack_events('c', %s)", (handled,))
    session.rollback() if not events or chance.random() < 0.1 else session.commit()


def main(conninfo, seed):
    chance = random.Random(seed)
    while True:
        with suppress(psycopg.OperationalError), psycopg.connect(conninfo, prepare_threshold=None) as session:
            while True:
                run_batch(session, chance)
        time.sleep(0.1)


if __name__ == "__main__":
    main(*sys.argv[1:])
