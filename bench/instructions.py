"""A lane's instructions per event in this build and two releases. Unlike CPU time, they do not vary with the machine's load.

Cachegrind counts a whole process. So each figure is the difference between two lanes, of which one gets twice the events.
"""

import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from harness import processes, releases
from harness.broker import Broker
from harness.destinations import Amqp
from harness.postgres import Postgres
from harness.waiting import wait_until
from webhooks import nginx

BACKLOG, LIVE = 5000, 200
INSERT = "INSERT INTO item (body) SELECT repeat('x', 400) FROM generate_series(1, %s::int)"
# Timers would otherwise add work in proportion to Cachegrind's slowness.
SETTINGS = {"outbox_relay.progress_interval": "10s", "outbox_relay.poll_interval_min": "10s",
            "outbox_relay.poll_interval_max": "10s", "outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}


def count(pg: Postgres, relay: str, create: str, load: Callable[[], None], drop: str) -> int:
    """The instructions of the relay's lane, from its start to its exit."""
    pg.execute(create)
    pg.execute(INSERT, (1,))
    pid = wait_until(lambda: pg.value("SELECT max(pid) FROM outbox.stats() WHERE relay = %s AND confirmed = 1", (relay,)), 120)
    load()
    pg.execute(drop)
    processes.wait_ended([pid], 120)
    lines = (pg.directory / f"cachegrind.{pid}").read_text(encoding="utf-8").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("summary:"))


def deliver(pg: Postgres, relay: str, transactions: int, rows: int) -> None:
    for done in range(1, transactions + 1):
        pg.execute(INSERT, (rows,))
        wait_until(lambda: pg.value("SELECT max(confirmed) FROM outbox.stats() WHERE relay = %s", (relay,)) > done * rows, 120)


def measure(pg: Postgres, amqp: Amqp, url: str) -> list[float]:
    """Per event: a backlog to RabbitMQ, single transactions to RabbitMQ, and a backlog to a webhook."""
    pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');
                  CREATE TABLE item (id bigserial PRIMARY KEY, body text); SELECT outbox.track('item')""")
    options = json.dumps({"routing_key": amqp.route})
    broker = ("r", f"SELECT outbox.create_relay('r', '{options}')", "SELECT outbox.drop_relay('r')")
    webhook = ("outbox.webhooks", f"SELECT outbox.create_webhook('w', '{url}')", "SELECT outbox.drop_webhook('w')")

    def per_event(destination: tuple[str, str, str], transactions: int, rows: int) -> float:
        relay, create, drop = destination
        single, double = (count(pg, relay, create, lambda: deliver(pg, relay, times * transactions, rows), drop)
                          for times in (1, 2))
        return (double - single) / (transactions * rows)

    return [per_event(broker, 1, BACKLOG), per_event(broker, LIVE, 1), per_event(webhook, 1, BACKLOG)]


def run(model: Postgres, broker: Broker, _programs: dict[str, Path], _rounds: int) -> None:
    builds = {version: releases.programs(version) for version in ("1.1", "1.2")} | {releases.CURRENT: model.bin}
    print("| Version | Backlog to RabbitMQ | Live to RabbitMQ | Backlog to a webhook |\n|---|---:|---:|---:|")
    with closing(Amqp(broker)) as amqp, nginx(model.directory / "nginx_for_instructions") as (url, _):
        for version, programs in builds.items():
            pg = Postgres(model.directory.parent / f"instructions-{version}", programs / "pg_config",
                          model.settings | SETTINGS | {"outbox_relay.amqp_url": broker.url()})
            pg.wrapper = ["valgrind", "--quiet", "--tool=cachegrind", "--cache-sim=no",
                          f"--cachegrind-out-file={pg.directory}/cachegrind.%p"]
            try:
                figures = measure(pg.create().start(), amqp, url)
            finally:
                pg.remove()
            print(f"| {version} | {' | '.join(f'{figure:,.0f}' for figure in figures)} |", flush=True)
