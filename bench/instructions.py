"""A lane's instructions per event in this build and in the last release. They vary less than CPU time does.

Cachegrind counts a whole process. So each figure is the difference between two lanes, of which one gets twice the events.
Webhooks are left out: their lane stores deliveries that take long, which under Cachegrind is all of them.
"""

import json
from contextlib import closing
from pathlib import Path

from cachegrind import counted_server, instructions_of
from harness import releases
from harness.broker import Broker
from harness.destinations import Amqp, wait_relay
from harness.postgres import Postgres

BACKLOG, LIVE = 5000, 200
INSERT = "INSERT INTO item (body) SELECT repeat('x', 400) FROM generate_series(1, %s::int)"
# Timers would otherwise add work in proportion to Cachegrind's slowness.
SETTINGS = {"outbox_relay.progress_interval": "10s", "outbox_relay.poll_interval_min": "10s",
            "outbox_relay.poll_interval_max": "10s"}


def count(pg: Postgres, amqp: Amqp, transactions: int, rows: int) -> int:
    """The instructions of a lane, from its start to its exit."""
    pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps({"routing_key": amqp.route}),))
    confirmed = 0
    for events in [1] + [rows] * transactions:
        pg.execute(INSERT, (events,))
        confirmed += events
        wait_relay(pg, f"confirmed = {confirmed}", 120)
    pid = pg.value("SELECT pid FROM outbox.stats()")
    pg.execute("SELECT outbox.drop_relay('r')")
    return instructions_of(pg, pid)


def measure(pg: Postgres, amqp: Amqp) -> list[float]:
    """Per event of a backlog, and per event in a transaction of its own."""
    pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');
                  CREATE TABLE item (id bigserial PRIMARY KEY, body text); SELECT outbox.track('item')""")
    return [(count(pg, amqp, 2 * transactions, rows) - count(pg, amqp, transactions, rows)) / (transactions * rows)
            for transactions, rows in ((1, BACKLOG), (LIVE, 1))]


def run(model: Postgres, broker: Broker, _programs: dict[str, Path], _rounds: int) -> None:
    release = releases.LATEST
    builds = {release: releases.programs(release), releases.CURRENT: model.bin}
    print("| Version | Backlog | Live |\n|---|---:|---:|")
    with closing(Amqp(broker)) as amqp:
        for version, programs in builds.items():
            with counted_server(model.directory.parent / f"instructions-{version}", programs,
                                model.settings | SETTINGS | {"outbox_relay.amqp_url": broker.url()}) as pg:
                figures = measure(pg, amqp)
            print(f"| {version} | {' | '.join(f'{figure:,.0f}' for figure in figures)} |", flush=True)
