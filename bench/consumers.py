"""Handlers with fsync on: an inbox against a Python consumer, and a handler relay against a plain SQL loop."""

import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

from backlog import disconnect, fresh_queues, prepare, queue_of, write
from harness import processes
from harness.broker import Broker
from harness.memory import PeakMemory
from harness.postgres import Postgres
from harness.waiting import wait_until

EVENTS = 20_000
QUEUE = queue_of("default")
SCHEMA = """
    CREATE TABLE audit (event_id uuid PRIMARY KEY, event_type text, entity_id text, payload jsonb);
    CREATE TABLE seen (event_id uuid PRIMARY KEY, seen_at timestamptz DEFAULT now());
    CREATE FUNCTION on_event(event jsonb) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO audit VALUES ((event ->> 'event_id')::uuid, event ->> 'event_type', event ->> 'entity_id', event -> 'payload');
    END $$"""
# The best case for a client that commits each message: one round trip.
CONSUME = "WITH new AS (INSERT INTO seen VALUES (%s) ON CONFLICT DO NOTHING RETURNING 1) SELECT on_event(%s) FROM new"
LOOP = "DO 'DECLARE e jsonb; BEGIN FOR e IN TABLE envelopes LOOP PERFORM on_event(e); END LOOP; END'"

Result = tuple[float, int, float]       # seconds, peak memory, and the CPU seconds of a worker and its sender


def fill_queue(pg: Postgres, events: int) -> None:
    pg.execute("SELECT outbox.alter_relay('default', '{\"event_types\": null}')")
    write(pg, events)
    pg.execute("CALL outbox.drain_destination('relay', 'default', '5 minutes')")
    pg.execute("SELECT outbox.alter_relay('default', '{\"event_types\": \"none\"}'); CHECKPOINT")


def fill_log(pg: Postgres, events: int) -> None:
    write(pg, events)
    pg.execute("CALL outbox.drain_destination('relay', 'default', '5 minutes')")
    pg.execute("CHECKPOINT")


def time_worker(pg: Postgres, start: str, name: str, done: str) -> Result:
    """Includes the worker's start. `done` returns the time at which it finished."""
    began = pg.value(f"SELECT clock_timestamp(), {start}")
    found = wait_until(lambda: pg.execute("SELECT pid FROM pg_stat_activity WHERE application_name = %s", (name,)))
    memory = PeakMemory(found[0][0])
    ended = wait_until(lambda: pg.execute(done), 600, interval=0.2)[0][0]
    cpu = sum(map(processes.cpu_seconds, [found[0][0], *processes.senders(found[0][0])]))
    return (ended - began).total_seconds(), memory.finish(), cpu


def python_consumer(pg: Postgres, broker: Broker, events: int) -> Result:
    fill_queue(pg, events)
    with broker.connect() as connection, pg.connect() as session:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1000)
        began = time.monotonic()
        for _, (method, properties, body) in zip(range(events), channel.consume(QUEUE)):
            session.execute(CONSUME, (properties.message_id, body.decode()))
            channel.basic_ack(method.delivery_tag)
        return time.monotonic() - began, 0, 0


def inbox(pg: Postgres, broker: Broker, events: int) -> Result:
    fill_queue(pg, events)
    result = time_worker(pg, f"""outbox.create_inbox('in', '{{"queue": "{QUEUE}", "handler": "on_event"}}')""",
                         "outbox_relay inbox in",
                         f"SELECT since FROM outbox.inbox_stats() WHERE handled = {events} AND state = 'idle'")
    pg.execute("SELECT outbox.drop_inbox('in')")
    wait_until(lambda: not pg.pids("outbox_relay inbox"))
    return result


def sql_loop(pg: Postgres, broker: Broker, events: int) -> Result:
    """One transaction over envelopes that are already jsonb."""
    fill_log(pg, events)
    pg.execute(f"CREATE TABLE envelopes AS SELECT to_jsonb(e) FROM outbox.event AS e ORDER BY id DESC LIMIT {events}")
    with pg.connect() as session:
        began = time.monotonic()
        session.execute(LOOP)
        seconds = time.monotonic() - began
    pg.execute("DROP TABLE envelopes")
    return seconds, 0, 0


def handler_relay(pg: Postgres, broker: Broker, events: int) -> Result:
    pg.execute("""SELECT outbox.create_relay('audit', '{"handler": "on_event"}'), outbox.pause_destination('relay', 'audit')""")
    fill_log(pg, events)
    result = time_worker(pg, "outbox.resume_destination('relay', 'audit')", "outbox_relay lane audit/0",
                         "SELECT recorded_at FROM outbox.progress JOIN outbox.relay USING (relay_id)"
                         f" WHERE name = 'audit' AND settled = {events} ORDER BY seq")
    pg.execute("SELECT outbox.drop_relay('audit')")
    return result


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    def measure(side: Callable[[Postgres, Broker, int], Result], events: int) -> Result:
        pg.execute("TRUNCATE audit, seen, outbox.inbox_seen")
        result = side(pg, broker, events)
        assert pg.value("SELECT count(*) FROM audit") == events
        return result

    prepare(pg, broker)
    pg.execute("CALL outbox.drain_destination('relay', 'default')")
    fresh_queues(broker, ["default"])
    pg.execute(SCHEMA)
    pg.set(fsync="on")
    print(f"Handling {EVENTS:,} events with fsync on, medians of {rounds} alternating rounds\n")
    print("| Consumer | Events/s | Baseline | Events/s | Ratio | CPU time per event | Memory | At 10 times the backlog |")
    print("|---|---:|---|---:|---:|---:|---:|---:|")
    for name, ours, other, baseline in (("Inbox", inbox, "pika and psycopg", python_consumer),
                                        ("Handler relay", handler_relay, "SQL loop", sql_loop)):
        results = [(*measure(ours, EVENTS), measure(baseline, EVENTS)[0]) for _ in range(rounds)]
        seconds, memory, cpu, reference = (median(column) for column in zip(*results))
        print(f"| {name} | {EVENTS / seconds:,.0f} | {other} | {EVENTS / reference:,.0f} | {reference / seconds:.2f} |"
              f" {cpu / EVENTS * 1e6:.0f} µs | {memory / 2**20:.0f} MB | {measure(ours, 10 * EVENTS)[1] / 2**20:.0f} MB |",
              flush=True)
    pg.set(fsync="off")
    disconnect(pg)
    pg.execute("""SELECT outbox.alter_relay('default', '{"event_types": null}'); DROP TABLE bench_event, audit, seen""")
