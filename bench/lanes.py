"""The CPU time of a relay's lanes per event, beside the last release: live with 1 to 32 lanes, and for large events."""

import json
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

import live
from backlog import TYPE, fresh_queues
from cost import time_on_cpu
from harness import releases
from harness.broker import Broker
from harness.postgres import Postgres
from harness.waiting import wait_until
from latency import consuming
from methods import Rig

SETTINGS = {"max_worker_processes": "48", "fsync": "on", "synchronous_commit": "on", "track_commit_timestamp": "on"}
RELAYS = [(1, 0), (1, 10), (8, 0), (32, 0)]     # lanes and linger, which release 1.6 ignores
LARGE_EVENTS = 10_000
# Each word comes twice, so the server compresses the payload and still stores it out of line.
EMIT_LARGE = """SELECT count(outbox.emit(%s, payload, 'thing', key::text))
                  FROM (SELECT jsonb_agg(repeat(md5(i::text), 2)) FROM generate_series(1, 150) AS i) AS large (payload),
                       generate_series(1, %s) AS key"""

Load = Callable[[Rig, live.Sessions], dict[str, int]]       # returns when each message arrived


def single_rows(rate: int, rig: Rig, sessions: live.Sessions) -> dict[str, int]:
    return live.transfer(rig, sessions, "outbox_relay", rate, live.TRANSACTIONS[rate] // 2)[1]


def large_backlog(rig: Rig, sessions: live.Sessions) -> dict[str, int]:
    with consuming(rig.broker, rig.programs["bare_consumer"], LARGE_EVENTS) as arrivals:
        sessions[0].execute(EMIT_LARGE, (TYPE, LARGE_EVENTS))
        return dict(arrivals())


def loads_for(lanes: int, linger: int) -> dict[str, Load]:
    if linger:
        return {f"500/s, with a `linger` of {linger}": partial(single_rows, 500)}
    loads: dict[str, Load] = {live.load_name(rate): partial(single_rows, rate)
                              for rate in (live.TRANSACTIONS if lanes == 1 else [500, live.FLAT_OUT])}
    return loads | {"a backlog of 10 kB events": large_backlog}


def wait_passed(pg: Postgres, lanes: int) -> None:
    """Passing the events of other lanes is part of the cost, also for a lane that does so only at its next poll."""
    newest = pg.value("SELECT max(xid)::text FROM outbox.event")
    wait_until(lambda: pg.value("SELECT count(DISTINCT lane) FROM outbox.progress WHERE pg_visible_in_snapshot(%s::xid8, done)",
                                (newest,)) == lanes)


def measure(rig: Rig, sessions: live.Sessions, load: Load) -> tuple[float, float]:
    """Microseconds of CPU per event, and the median latency in milliseconds."""
    lanes = rig.pg.pids("outbox_relay lane")
    before = sum(map(time_on_cpu, lanes))
    arrived = load(rig, sessions)
    wait_passed(rig.pg, len(lanes))
    return (sum(map(time_on_cpu, lanes)) - before) * 1e6 / len(arrived), live.latency(rig, "outbox_relay", arrived)


def start(rig: Rig, lanes: int, linger: int, stack: ExitStack) -> live.Sessions:
    stack.callback(rig.pg.remove)
    rig.pg.create().start().execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');" + live.CREATE_TABLE)
    rig.pg.execute("""SELECT outbox.track('live', '{"entity": "bench_event"}'), outbox.create_relay('live', %s)""",
                   (json.dumps({"lanes": lanes, "linger": linger or None}),))
    sessions = [stack.enter_context(rig.pg.connect()) for _ in range(live.CLIENTS)]
    live.transfer(rig, sessions, "outbox_relay", 2000, live.ROWS)
    wait_passed(rig.pg, lanes)
    return sessions


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    release = releases.LATEST
    builds = {release: releases.programs(release), releases.CURRENT: pg.bin}
    settings = pg.settings | SETTINGS | {"outbox_relay.amqp_url": broker.url()}
    fresh_queues(broker, ["default"])
    print(f"The CPU time of all lanes per event, medians of {rounds} alternating rounds\n")
    print(f"| Lanes | Load | CPU in {release}, µs | Now | Ratio | Median latency in {release}, ms | Now |\n|---:|---|{'---:|' * 5}")
    for lanes, linger in RELAYS:
        with ExitStack() as stack:
            rigs = [Rig(Postgres(pg.directory / f"lanes-{version}", build / "pg_config", settings), broker, programs)
                    for version, build in builds.items()]
            sides = [(rig, start(rig, lanes, linger, stack)) for rig in rigs]
            for name, load in loads_for(lanes, linger).items():
                results = [[figure for side in sides for figure in measure(*side, load)] for _ in range(rounds)]
                old_cpu, old_latency, cpu, latency = (float(median(figures)) for figures in zip(*results))
                latencies = "|" if load is large_backlog else f"{old_latency:.2f} | {latency:.2f}"
                print(f"| {lanes} | {name} | {old_cpu:,.0f} | {cpu:,.0f} | {cpu / old_cpu:.2f} | {latencies} |", flush=True)
    print()
