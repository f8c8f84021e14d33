"""Whether a lane's cost per event and memory depend on the size of its backlog. One round: the larger one takes minutes."""

from pathlib import Path

from backlog import BINDING, disconnect, drain, lanes, prepare, queue_of, write
from harness.broker import Broker
from harness.memory import PeakMemory
from harness.postgres import Postgres


def run(pg: Postgres, broker: Broker, programs: dict[str, Path], rounds: int) -> None:
    prepare(pg, broker)
    disconnect(pg)
    broker.delete(queues=[queue_of("default")])
    broker.declare(queue_of("default"), binding=BINDING, **{"x-max-length": 1000})     # keeps the broker's cost constant
    print("| Backlog | Events/s | CPU per event | Peak memory |\n|---:|---:|---:|---:|")
    for events in 100_000, 1_000_000:
        write(pg, events)
        memory = PeakMemory(lanes(pg)["default"][0])
        rate, cpu = drain(pg, broker, events)
        print(f"| {events:,} | {rate:,.0f} | {cpu:.1f} µs | {memory.finish() / 2**20:.0f} MB |", flush=True)
        disconnect(pg)
    pg.execute("DROP TABLE bench_event")
