"""The benchmarks: see bench/run. Each comparison alternates its sides in one run, on fresh servers."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import adopted_wal
import backfill
import calls
import capture
import capture_instructions
import consumers
import debezium
import destinations
import drain
import edition
import growth
import hot_key
import instructions
import lanes
import latency
import live
import neighbours
import pgbench
import plane
import receiving
import remote
import scale
import scheduling
import search_index
import sender_cost
import sharding
import slots
import slow_receiver
import tenants
import unchanged
import webhooks
from harness import build, processes, releases
from harness.broker import Broker
from harness.postgres import Postgres
from methods import Rig

# As a server is run in earnest, but for fsync: disks differ more than what is compared here.
SETTINGS = {"autovacuum": "off", "shared_buffers": "512MB", "max_wal_size": "8GB", "checkpoint_timeout": "1h",
            "log_min_messages": "warning", "outbox_relay.amqp_url": ""}


def run_capture(pg, rounds):
    capture.run(pg, rounds)
    unchanged.run(pg, rounds)


DELIVERY = {"drain": drain, "hot_key": hot_key, "latency": latency, "scale": scale, "consumers": consumers,
            "destinations": destinations, "slots": slots, "remote": remote, "instructions": instructions, "lanes": lanes,
            "growth": growth}
WITHOUT_BROKER = {
    "receiving": receiving.run, "scheduling": scheduling.run, "citus": sharding.run, "debezium": debezium.run,
    "webhooks": lambda pg, rounds: webhooks.run(pg, build_programs(), rounds),
    "neighbours": lambda pg, _: neighbours.run(pg), "sender_cost": sender_cost.run, "backfill": backfill.run,
    "schemas": lambda pg, _: tenants.run(pg), "capture_instructions": lambda pg, _: capture_instructions.run(pg),
    "adopted_wal": adopted_wal.run, "slow_receiver": slow_receiver.run, "sql_edition": lambda pg, _: edition.run(pg),
    "calls": calls.run, "search_index": search_index.run, "capture": run_capture, "plane": plane.run, "pgbench": pgbench.run}
PARTS = [*DELIVERY, *live.PARTS, *WITHOUT_BROKER]
ROUNDS = {"calls": 3, "debezium": 3, "search_index": 3}
PROGRAMS = ["bare_publisher", "bare_consumer", "bare_http", "bare_destinations"]


def build_programs():
    """The bare publisher and consumer, by CMake; returns their paths by name."""
    source, target = build.SOURCE, build.directory() / "bench"
    for command in (["cmake", "-S", str(source), "-B", str(target), "-DCMAKE_BUILD_TYPE=Release"],
                    ["cmake", "--build", str(target), "--target", *PROGRAMS, "-j", str(os.cpu_count())]):
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return {name: target / name for name in PROGRAMS}


def build_server():
    """A private server with the extension and the bench's own module; returns its pg_config."""
    pg_config = build.build()
    build.make(build.directory() / "src" / "bench" / "floor", pg_config, "install")
    return pg_config


def machine(pg):
    with open("/proc/cpuinfo", encoding="utf-8") as info:
        models = [line.split(":", 1)[1].strip() for line in info if line.startswith("model name")]
    version = pg.value("SELECT split_part(version(), ' ', 2)")
    return f"{models[0] if models else 'unknown CPU'}, {os.cpu_count()} cores; PostgreSQL {version}"


def run_parts(pg, broker, parts, asked_rounds, plot):
    rounds = asked_rounds or 5
    delivery = [DELIVERY[part] for part in parts if part in DELIVERY]
    traffic = [part for part in parts if part in live.PARTS]
    if delivery or traffic:
        broker.create().start()
        programs = build_programs()
        for part in delivery:
            part.run(pg, broker, programs, rounds)
        if traffic:
            live.run(Rig(pg, broker, programs), traffic, rounds, plot)
    for part, run in WITHOUT_BROKER.items():
        if part in parts:
            pg.set(outbox_relay__amqp_url="")
            run(pg, asked_rounds or ROUNDS.get(part, rounds))


def run_on(pg_config, parts, rounds, plot):
    directory = Path(tempfile.mkdtemp(prefix="outbox_relay_bench."))
    directory.chmod(0o755)
    processes.own(directory)
    broker = Broker(directory / "broker", flags="")
    pg = None
    try:
        pg = Postgres(directory / "pg", pg_config, SETTINGS).create().start()
        pg.execute("CREATE EXTENSION outbox_relay")
        print(machine(pg) + "\n", flush=True)
        run_parts(pg, broker, parts, rounds, plot)
    finally:
        if pg:
            pg.remove()
        broker.remove()
        shutil.rmtree(directory, ignore_errors=True)


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("parts", nargs="*", choices=[*PARTS, "all"], default="all")
    arguments.add_argument("--plot", type=Path, help="where to draw the results of live and peers")
    arguments.add_argument("--rounds", type=int, help="rounds of each side (default 5, and 3 for debezium)")
    arguments.add_argument("--beside-release", action="store_true", help="first run the same parts on the last release")
    options = arguments.parse_args()
    parts = PARTS if "all" in options.parts else options.parts

    def interrupt(*_):
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, interrupt)
    if options.beside_release:
        release = releases.LATEST
        print(f"# Release {release}\n", flush=True)
        run_on(releases.programs(release) / "pg_config", parts, options.rounds, None)
        print(f"\n# Version {releases.CURRENT}\n", flush=True)
    run_on(build_server(), parts, options.rounds, options.plot)


if __name__ == "__main__":
    sys.exit(main())
