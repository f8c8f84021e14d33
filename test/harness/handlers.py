"""A handler that is not idempotent, for the tests of handler relays and inboxes."""

import json

from harness.waiting import wait_until

# The payload's "n" numbers the events of a key from 1. A row in `trap` is SQL to run first for the events of its key.
SCHEMA = """
    CREATE ROLE app LOGIN;
    CREATE SCHEMA app AUTHORIZATION app;
    GRANT USAGE ON SCHEMA outbox TO app;
    GRANT EXECUTE ON FUNCTION outbox.emit TO app;
    SET ROLE app;
    CREATE TABLE handled (place bigserial, key text, n int, event jsonb);
    CREATE TABLE counter (key text PRIMARY KEY, calls int);
    CREATE TABLE trap (key text, statement text);
    CREATE FUNCTION on_event(event jsonb) RETURNS void LANGUAGE plpgsql AS $$
    DECLARE
        entity text := coalesce(event ->> 'entity_id', '');
        statement text := (SELECT t.statement FROM trap AS t WHERE key = entity);
    BEGIN
        INSERT INTO counter VALUES (entity, 1) ON CONFLICT (key) DO UPDATE SET calls = counter.calls + 1;
        IF statement IS NOT NULL THEN
            EXECUTE statement USING event;
        END IF;
        INSERT INTO handled (key, n, event) VALUES (entity, (event #>> '{payload,n}')::int, event);
    END $$;
    RESET ROLE;
"""
HANDLER = {"handler": "app.on_event", "role": "app"}
SUCCEED = "SELECT outbox.emit('accepted', '{}') FROM generate_series(1, 50)"     # these have no key, and so no trap


def create_relay(pg, **options):
    pg.execute("SELECT outbox.create_relay('audit', %s)", (json.dumps(HANDLER | options),))


def create_inbox(pg, queue, **options):
    pg.execute("SELECT outbox.create_inbox('in', %s)", (json.dumps({"queue": queue} | HANDLER | options),))


def emit(pg, keys, per_key=1, first=1):
    """Interleaves the events of the keys "1" to `keys`."""
    pg.execute("SELECT count(outbox.emit('t', jsonb_build_object('n', %(first)s + i / %(keys)s), 'thing',"
               " (1 + mod(i, %(keys)s))::text)) FROM generate_series(0, %(events)s::int - 1) AS i",
               {"keys": keys, "first": first, "events": keys * per_key})


def trap(pg, key, statement="SELECT 1 / 0"):
    pg.execute("INSERT INTO app.trap VALUES (%s, %s)", (str(key), statement))


def calls(pg):
    return pg.value("SELECT coalesce(sum(calls), 0) FROM app.counter")


def wait_calls(pg, count, timeout=120):
    wait_until(lambda: calls(pg) >= count, timeout, f"the handler has committed {count} times")


def out_of_order(pg):
    return pg.value("SELECT count(*) FROM (SELECT n, row_number() OVER (PARTITION BY key ORDER BY place) FROM app.handled) AS h"
                    " WHERE n <> row_number")


def assert_exact(pg, count):
    wait_calls(pg, count)
    assert (calls(pg), out_of_order(pg)) == (count, 0)


def wait_inbox(pg, condition, timeout=60):
    wait_until(lambda: pg.value(f"SELECT {condition} FROM outbox.inbox_stats()"), timeout, f"the inbox has {condition}")
