"""Switchovers, failovers and rewinds under Patroni, with a relay, a webhook, a handler and an inbox."""

import threading
import time
from contextlib import closing, contextmanager, suppress
from itertools import count

import psycopg
import pytest

from harness import checker, handlers
from harness.consumer import read_queue
from harness.patroni import PatroniCluster
from harness.receiver import create_webhook, first_arrivals
from harness.waiting import wait_until

KEYS = 20
SCHEMA = f"""
    CREATE TABLE source AS SELECT key::text, 0 AS n FROM generate_series(0, {KEYS}) AS key;
    CREATE TABLE consumed (place bigserial, key text, n int);
    CREATE FUNCTION consume(event jsonb) RETURNS void LANGUAGE sql
        AS $$ INSERT INTO consumed (key, n) VALUES (event ->> 'entity_id', (event #>> '{{payload,n}}')::int) $$;
    SELECT outbox.create_inbox('in', '{{"queue": "patroni.work", "handler": "public.consume"}}')"""
WRITE = """WITH changed AS (UPDATE source SET n = n + 1 WHERE key = %s RETURNING *)
           SELECT outbox.emit('t', jsonb_build_object('n', n), 'thing', key), n FROM changed"""
PROBE = str(KEYS)


@contextmanager
def writing(cluster):
    """Yields the events whose commit was acknowledged."""
    done, acknowledged = threading.Event(), set()

    def write():
        while not done.wait(0.1):
            with suppress(psycopg.OperationalError), psycopg.connect(cluster.dsn(), autocommit=True) as session:
                for number in count():
                    acknowledged.add(str(session.execute(WRITE, (str(number % KEYS),)).fetchone()[0]))
                    if done.wait(0.01):
                        break

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    try:
        yield acknowledged
    finally:
        done.set()
        writer.join(30)


def switchover(primary, standby):
    threading.Thread(target=primary.request, args=("/switchover", {"leader": primary.name, "candidate": standby.name})).start()


def failover(primary, standby):
    primary.kill()


def failover_with_rewind(primary, standby):
    """The primary dies with an event that its standby never gets."""
    (sender,) = primary.pg.pids("walsender")
    primary.pg.freeze(sender)
    primary.pg.execute("SET synchronous_commit = local; SELECT outbox.emit('never replicated', '{}'); CHECKPOINT")
    time.sleep(0.5)
    primary.kill()


def seconds_until_all_deliver(member, receiver):
    """From the promotion. The inbox gets its messages from the relay."""
    wait_until(member.is_primary, 90, "the standby is promoted", interval=0.02)
    began = time.monotonic()
    ((_, n),) = member.pg.execute(WRITE, (PROBE,))
    wait_until(lambda: n in first_arrivals(receiver.accepted()).get(PROBE, []) and member.pg.execute(
        "SELECT 1 FROM app.handled JOIN consumed USING (key, n) WHERE (key, n) = (%s, %s)", (PROBE, n)), 60)
    return time.monotonic() - began


@pytest.mark.long
@pytest.mark.patroni
def test_six_failovers_lose_nothing_and_delivery_resumes_within_5_seconds(workdir, pg_config, broker, receiver, note):
    settings = {"outbox_relay.amqp_url": broker.url(), "outbox_relay.webhook_allowed_networks": "127.0.0.1",
                "outbox_relay.crash_limit": 3}
    broker.declare("patroni.all")
    broker.declare("patroni.work", **{"x-queue-type": "quorum"})
    with closing(PatroniCluster(workdir / "patroni", pg_config, settings)) as cluster:
        primary, standby = cluster.start().wait_healthy()
        primary.pg.execute("CREATE EXTENSION outbox_relay;" + handlers.SCHEMA + SCHEMA)
        handlers.create_relay(primary.pg)
        create_webhook(primary.pg, receiver, "a")
        began, delays = time.monotonic(), []
        with writing(cluster) as acknowledged:
            for fault in [switchover, *[failover, failover_with_rewind] * 3]:
                time.sleep(2)
                fault(primary, standby)
                delays.append((fault.__name__, round(seconds_until_all_deliver(standby, receiver), 1)))
                if fault is not switchover:
                    primary.start()
                primary, standby = cluster.wait_healthy()
            standby.request("/reinitialize", {"force": True})
            wait_until(lambda: "bootstrapped from leader" in standby.pg.log_text().rpartition("reinitialize")[2], 120)
            primary, standby = cluster.wait_healthy()
            switchover(primary, standby)
            delays.append(("switchover after a reinit", round(seconds_until_all_deliver(standby, receiver), 1)))
            primary, standby = cluster.wait_healthy()
            assert primary.pg.execute("TABLE outbox.restore_pause") == []
        elapsed, pg = time.monotonic() - began, primary.pg

        committed = checker.committed_events(pg)
        expected = {key: list(range(1, n + 1)) for key, n in pg.execute("TABLE source")}
        report = checker.check(committed, read_queue(broker, "patroni.all", {row[0] for row in committed}, 60))
        rewinds = sum(member.pg.log_text().count("pg_rewind exit code=0") for member in cluster.members)
        note(f"{elapsed:.0f} s, {rewinds} rewinds; seconds until all four destinations deliver: {delays}; {report}")
        assert acknowledged <= {row[0] for row in committed} and report.nothing_wrong()
        handlers.assert_exact(pg, len(committed))
        wait_until(lambda: dict(pg.execute("SELECT key, array_agg(n ORDER BY place) FROM consumed GROUP BY key")) == expected)
        wait_until(lambda: first_arrivals(receiver.accepted()) == expected)
        assert rewinds >= 3 and elapsed < 600 and max(delay for _, delay in delays) < 5
    broker.delete(queues=["patroni.all", "patroni.work"], exchanges=["outbox"])
