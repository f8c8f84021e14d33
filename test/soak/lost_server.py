"""Writers keep going while the second server is lost again and again, and a webhook's receiver is down part of the time.

The source is behind PgBouncer. Each new server is set up as the manual says, with one `outbox-relay config apply`.
"""

import json
import random
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import build, processes, roles, seeds, sql_edition
from harness.consumer import read_queue
from harness.pages import blocks, section
from harness.pgbouncer import pgbouncer
from harness.sources import wait_pull
from harness.waiting import wait_until

KEYS, QUEUE = 50, "everything"
TABLE = f"""CREATE TABLE counter (id int PRIMARY KEY, n int DEFAULT 0); INSERT INTO counter SELECT generate_series(1, {KEYS});
            SELECT outbox.track('counter')"""


def write(source, chance, done):
    """Each transaction counts up two keys. Some commit late, so that IDs commit out of order, and some roll back."""
    with source.connect(user="ann") as session:
        while not done.is_set():
            with session.transaction():
                for key in sorted(chance.sample(range(1, KEYS + 1), 2)):
                    session.execute("UPDATE counter SET n = n + 1 WHERE id = %s", (key,))
                time.sleep(chance.choice([0.005, 0.01, 0.05]))
                if chance.random() < 0.1:
                    raise psycopg.Rollback


def first_arrivals(envelopes):
    numbers = {}
    for envelope in envelopes:
        numbers.setdefault(envelope["payload"]["data"]["id"], {})[envelope["payload"]["data"]["n"]] = True
    return {key: list(seen) for key, seen in numbers.items()}


@pytest.mark.parametrize("losses", [1, pytest.param(10, marks=pytest.mark.long)])
def test_every_event_arrives_in_order_although_the_second_server_is_lost(make_server, broker, receiver, tmp_path, note, losses):
    def new_server():
        return make_server(outbox_relay__amqp_url=broker.url(), outbox_relay__webhook_allowed_networks="127.0.0.1")

    def set_up():
        server = new_server().start().install()
        variables = {"CRM_SECRET": "whsec_" + 32 * "A", "RELAY_PASSWORD": "hunter2", **server.client_variables(user="postgres")}
        subprocess.run([sys.executable, "-m", "outbox_relay.cli", "config", "apply", tmp_path / "outbox.yaml"], check=True,
                       cwd=build.SOURCE / "python/src", env=processes.environment(**variables))
        return server

    def work_and_lose(server):
        """The receiver goes down before the server is lost, so the server always has undelivered events."""
        wait_pull(server, "pulled > 0")
        for status in 200, 503:
            receiver.answer = lambda request, status=status: status
            time.sleep(chance.uniform(0.5, 3 if losses > 1 else 1))
        at_risk.append(source.value("SELECT count(*) FROM outbox.sql_edition_kept"))
        server.crash()
        server.remove()
        if losses == 1 or len(at_risk) > 2:     # the long run waits for two leases to expire
            sql_edition.expire_lease(source)
        receiver.answer = lambda request: 200

    seed = seeds.chosen()
    chance, done, at_risk = random.Random(seed), threading.Event(), []
    source = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(source)
    roles.run(source, "ann", TABLE)
    broker.declare(QUEUE)
    with pgbouncer(source, "relay", pool_size=4) as port, ThreadPoolExecutor() as pool:
        manual = blocks(section("how-to/managed.md", "## Start the second server"))[1][1]
        (tmp_path / "outbox.yaml").write_text(manual.replace("https://crm.example.com", receiver.url).replace(
            "db.example.com, dbname: app", f"127.0.0.1, port: {port}, dbname: postgres").replace("require", "disable"))
        writers = [pool.submit(write, source, random.Random(seed + number), done) for number in range(3)]
        try:
            pg = set_up()
            for _ in range(losses):
                work_and_lose(pg)
                pg = set_up()

            wait_pull(pg, "pulled > 0")
            backup = new_server()
            backup.base_backup(pg)
            (backup.data / "standby.signal").unlink()
            work_and_lose(pg)
            pg = backup.start().resume_restored()

            wait_pull(pg, "pulled > 0")
            standby = set_up()
            wait_pull(standby, "state = 'waiting for lease'")
            work_and_lose(pg)
            wait_pull(standby, "pulled > 0")
        finally:
            done.set()
        for writer in writers:
            writer.result()
        wait_until(lambda: not source.execute("SELECT id FROM outbox.event UNION SELECT id FROM outbox.sql_edition_kept"), 120)

    expected = {key: list(range(1, n + 1)) for key, n in source.execute("SELECT id, n FROM counter WHERE n > 0")}
    webhook = [request.json for request in receiver.accepted()]
    assert all(at_risk) and first_arrivals(webhook) == expected
    queue = [json.loads(message.body) for message in read_queue(broker, QUEUE, {event["event_id"] for event in webhook}, 60)]
    broker.delete(queues=[QUEUE], exchanges=["outbox"])
    assert first_arrivals(queue) == expected
    note(f"{sum(map(len, expected.values()))} events in order after {losses} losses, a restore and a takeover, "
         f"with {at_risk} kept; the webhook got {len(webhook)}, and RabbitMQ at least {len(queue)}; SEED={seed}")
