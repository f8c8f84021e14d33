"""What the features of 1.1 have stored is served after an upgrade."""

import json
import re

import pika
import psycopg
import pytest

from harness import handlers, jobs, releases
from harness.receiver import create_webhook, first_arrivals, in_order, verified, wait_webhook
from harness.waiting import wait_until

ROWS = 500

TABLES = f"""
    CREATE TABLE legacy (id serial PRIMARY KEY, event_type text, payload json, processed_at timestamptz);
    SELECT outbox.adopt('legacy');
    CREATE TABLE product (id int PRIMARY KEY, name text NOT NULL);
    INSERT INTO product SELECT i, 'old' FROM generate_series(1, {ROWS}) AS i;
    SELECT outbox.track('product', '{{"contract": "compatible"}}');
    ALTER TABLE product ADD color text;
    SELECT outbox.register_schema('order.paid', '{{"required": ["total"]}}');
"""

STORED = ("SELECT jsonb_strip_nulls(to_jsonb(w)) FROM outbox.webhook AS w ORDER BY webhook_id",
          "SELECT name, state, backlog, dead FROM outbox.webhooks ORDER BY 1",
          "SELECT webhook_id, id, message_id, dead, body FROM outbox.webhook_delivery ORDER BY 1, 2",
          "SELECT * FROM outbox.inbox",
          "SELECT seen_at, inbox_id, message_id FROM outbox.inbox_seen ORDER BY message_id",
          "SELECT to_jsonb(p) - 'skipped' FROM outbox.inbox_parked AS p",
          "SELECT to_jsonb(h) #- '{schema, x-entity}' FROM outbox.schema_history AS h ORDER BY name, version",
          "SELECT job_id, options, state, total FROM outbox.job")


def stored(pg):
    return [pg.execute(query) for query in STORED]


def problems(pg):
    """Without their details, which hold times."""
    return [row[:4] for row in pg.execute("SELECT * FROM outbox.problems()") if row[2] != "default"]


def publish(stage, queue, ids):
    with stage.broker.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for message_id in ids:
            channel.basic_publish("", queue, "{}", pika.BasicProperties(message_id=message_id))


@pytest.fixture
def queue(broker):
    yield broker.declare("for_the_inbox", exchange=None)
    broker.delete(queues=["for_the_inbox"])


def leave_work(stage, receiver, queue):
    """Leaves a webhook's backlog, an inbox's IDs and a backfill that waits for its relay. Returns the secrets and the job."""
    pg = stage.pg
    pg.execute(f"CREATE EXTENSION outbox_relay; {handlers.SCHEMA}; {TABLES}")
    secrets = [create_webhook(pg, receiver, "acme", event_types="t"), pg.value("SELECT outbox.rotate_webhook_secret('acme')::text")]
    pg.execute("SELECT outbox.pause_webhook('acme')")
    handlers.emit(pg, keys=4, per_key=5)
    wait_webhook(pg, "acme", "backlog = 20")

    handlers.create_inbox(pg, queue)
    publish(stage, queue, ["a", "b", None])
    handlers.wait_inbox(pg, "(handled, dead) = (2, 1)")

    stage.wait_settled()
    pg.execute("SELECT outbox.pause('default')")
    stage.wait_state("paused")
    job = jobs.backfill(pg, "product")
    jobs.wait(pg, job, "done > 0 AND detail LIKE 'waiting for the receiver%%'")
    return re.findall(r"whsec_[\w+/=]+", " ".join(secrets)), job


def finish_work(stage, receiver, queue, secrets, job):
    pg = stage.pg
    pg.execute("SELECT outbox.resume_destination('webhook', 'acme')")
    requests = receiver.wait(20)
    assert first_arrivals(requests) == in_order(4, 5) and len(requests) == 20
    assert [verified(secret, requests) for secret in secrets] == [[True] * 20] * 2

    publish(stage, queue, ["a", "b", "c"])
    handlers.wait_calls(pg, 3)
    assert pg.execute("SELECT event ->> 'event_id' FROM app.handled ORDER BY place") == [("a",), ("b",), ("c",)]

    with pytest.raises(psycopg.Error, match="contract"):
        pg.execute("ALTER TABLE product DROP name")
    with pytest.raises(psycopg.errors.CheckViolation):
        pg.execute("SELECT outbox.emit('order.paid', '{}')")
    pg.execute("INSERT INTO legacy (event_type, payload) VALUES ('legacy.kept', %s)", (json.dumps({"n": 1}),))
    pg.execute("INSERT INTO product VALUES (0, 'new')")

    assert jobs.show(pg, job, f"state = 'running' AND done < {ROWS}")
    pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    jobs.wait(pg, job)
    events = [message.envelope for message in stage.read()[1]]
    assert sorted(int(event["entity_id"]) for event in events if event["event_type"] == "product.snapshot") == [*range(1, ROWS + 1)]
    assert [event["payload"] for event in events if event["event_type"] == "legacy.kept"] == [{"n": 1}]
    assert [event["schema_version"] for event in events if event["event_type"] == "product.created"] == ["2"]

    pg.execute("SELECT outbox.ping_webhook('acme')")
    receiver.wait(21)
    pg.execute("SELECT outbox.drop_webhook('acme')")
    assert pg.execute("SELECT name FROM outbox.relay") == [("default",)]


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1/32")
@pytest.mark.long
def test_webhooks_inboxes_adopted_tables_contracts_and_jobs_are_kept(stage, receiver, queue):
    pg, current = stage.pg, stage.pg.bin
    pg.execute("DROP EXTENSION outbox_relay")
    pg.bin = releases.programs("1.1")
    pg.restart()
    secrets, job = leave_work(stage, receiver, queue)
    before = stored(pg)
    pg.bin = current
    releases.update(pg.restart())
    handlers.wait_inbox(pg, "state = 'idle'")
    assert all(before) and stored(pg) == before
    wait_until(lambda: problems(pg) == [("degraded", "inbox failures", "in", None)], what="only the dead letter is reported")
    finish_work(stage, receiver, queue, secrets, job)
