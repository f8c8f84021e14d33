"""The three sides of `bench/run debezium`, each with a source server of its own, and all of their settings."""

import json
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass

from harness import replicas
from harness.debezium import OUTBOX_ROUTER, Debezium
from harness.destinations import wait_relay
from harness.kafka_cluster import KafkaCluster
from harness.postgres import Postgres
from harness.waiting import wait_until

CONNECTOR = "shop"
DURABLE = {"fsync": "on", "synchronous_commit": "on", "track_commit_timestamp": "on"}
LOGICAL_SOURCE = {"wal_level": "logical", "shared_preload_libraries": ""}

# With half this heap, garbage collection takes up to a quarter of the CPU time of a drain. The compiler's threads must not exit,
# so that their CPU time can be subtracted.
JVM = ["-Xmx512m", "-XX:+UseParallelGC", "-XX:-UseDynamicNumberOfCompilerThreads"]
CONNECT_OFFSET_INTERVAL_MS = 60_000     # the default
# Work that a consumer of these events does not need. The harness also turns schemas off.
LEAN = {"extended.headers.enabled": "false", "statistics.metrics.enabled": "false"}
# No setting is best at everything, so each goal gets the best that we found. Debezium sleeps for poll.interval.ms whenever its
# stream is idle, and waits as long for a batch to fill. Larger batches and queues, or lz4, did not drain faster.
TUNINGS = {
    goal: {"poll.interval.ms": poll, "max.batch.size": events,
           "producer.override.linger.ms": linger, "producer.override.batch.size": size}
    for goal, poll, events, linger, size in [("throughput", 10, 2048, 5, 262144),
                                             ("CPU", 500, 2048, 20, 262144),       # the connector's defaults
                                             ("latency", 1, 1, 0, 16384)]}
CPU_LINGER = 100        # milliseconds, for the relay


@dataclass
class Workload:
    """Each inserted row is one event of about 450 bytes. Its key is a serial number `n`, or `n` modulo a number of keys."""

    table: str
    columns: str
    values: str
    key: str
    topic: str
    connector: dict[str, str]
    capture: str
    relay: dict[str, str]

    def setup(self, is_debezium: bool) -> str:
        return f"CREATE TABLE {self.table} ({self.columns})"

    def reset(self) -> list[str]:
        """What comes before each measurement."""
        return [f"TRUNCATE {self.table}"]

    def change(self, rows: int, keys: int | None = None) -> str:
        number = "nextval('number')" + (f" % {keys}" if keys else "")
        return f"INSERT INTO {self.table} SELECT {self.values} FROM (SELECT {number} FROM generate_series(1, {rows})) AS s (n)"


class Updates(Workload):
    """Each event is an update of one of the existing rows, in scattered order, and has their previous values.

    Each measurement follows a checkpoint, so the first change of a page writes all of it to the WAL.
    """

    ROWS = 20_000
    INDEXED = ("workspace_id", "project_id", "parent_id", "state_id", "type_id", "created_by_id", "updated_by_id")

    def setup(self, is_debezium: bool) -> str:
        """Django indexes each foreign key. Debezium gets the previous values only if the WAL has the whole old row."""
        return ";".join([super().setup(is_debezium),
                         f"INSERT INTO {self.table} SELECT {self.values} FROM generate_series(0, {self.ROWS - 1}) AS n",
                         *(f"CREATE INDEX ON {self.table} ({column})" for column in self.INDEXED),
                         f"ALTER TABLE {self.table} REPLICA IDENTITY {'FULL' if is_debezium else 'DEFAULT'}"])

    def reset(self) -> list[str]:
        return [f"VACUUM {self.table}", "CHECKPOINT"]

    def change(self, rows: int, keys: int | None = None) -> str:
        return f"""UPDATE {self.table} SET state_id = md5(random()::text)::uuid, sort_order = sort_order + 1, updated_at = now()
                    WHERE id = ANY (ARRAY(SELECT nextval('number') * 7919 % {self.ROWS} FROM generate_series(1, {rows})))"""


WORKLOADS = {
    "outbox": Workload(
        table="outboxevent",
        columns="""id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
                   type varchar(255) NOT NULL, payload jsonb""",
        values="""gen_random_uuid(), 'order', n, 'OrderCreated',
                  jsonb_build_object('id', n, 'status', 'new', 'quantity', n % 10, 'note', repeat(md5(n::text), 12))""",
        key="aggregateid", topic="outbox.event.order", connector=OUTBOX_ROUTER,
        capture="SELECT outbox.adopt('outboxevent')", relay={"body": "payload", "routing_key": "outbox.event.{entity_type}"}),
    "table": Workload(
        table="orders",
        columns="id bigint PRIMARY KEY, customer uuid, status text, quantity int, created_at timestamptz, note text",
        values="n, gen_random_uuid(), 'new', n % 10, now(), repeat(md5(n::text), 10)",
        key="id", topic="shop.public.orders", connector={"table.include.list": "public.orders"},
        capture="""SELECT outbox.track('orders', '{"verbs": {"truncate": null}}')""",
        relay={"routing_key": "shop.public.{entity_type}"}),
    # An issue of demo/tables.sql that moves to another state. That column has an index, so the update is not HOT.
    "updates": Updates(
        table="issues",
        columns="id bigint PRIMARY KEY, " + "".join(f"{column} uuid, " for column in Updates.INDEXED) + """name varchar(255),
                   description_html text, priority varchar(30), sort_order float8,
                   created_at timestamptz, updated_at timestamptz""",
        values="n, " + "".join(f"md5('{column}' || n % 50)::uuid, " for column in Updates.INDEXED)
               + "'Issue ' || n, repeat(md5(n::text), 10), 'none', n, now(), now()",
        key="id", topic="shop.public.issues", connector={"table.include.list": "public.issues"},
        capture="""SELECT outbox.track('issues', '{"verbs": {"truncate": null}}')""",
        relay={"routing_key": "shop.public.{entity_type}"}),
}


class Side(ABC):
    def __init__(self, pg: Postgres) -> None:
        self.pg = pg

    @abstractmethod
    def reader(self) -> int:
        """The process that reads committed changes. Freezing it makes a backlog without a restart or a second decoding."""

    @abstractmethod
    def workers(self) -> list[int]:
        """All processes that the source runs for delivery."""

    def outside(self) -> list[int]:
        """Those that run outside the source."""
        return []

    @abstractmethod
    def tune(self, goal: str) -> None:
        """Chooses the settings for a key of TUNINGS."""


class DebeziumSide(Side):
    def __init__(self, pg: Postgres, connect: Debezium) -> None:
        super().__init__(pg)
        self.connect = connect

    def reader(self) -> int:
        return int(wait_until(lambda: self.connect.walsender(CONNECTOR)))

    def workers(self) -> list[int]:
        return [self.reader()]

    def outside(self) -> list[int]:
        assert self.connect.process is not None
        return [self.connect.process.pid]

    def tune(self, goal: str) -> None:
        self.connect.configure(CONNECTOR, TUNINGS[goal])


def tune_relay(pg: Postgres, goal: str) -> None:
    """All other options keep their defaults, including one lane and strict ordering."""
    pg.execute("SELECT outbox.alter_relay('r', %s)", (json.dumps({"linger": CPU_LINGER if goal == "CPU" else None}),))


class RelaySide(Side):
    def tune(self, goal: str) -> None:
        tune_relay(self.pg, goal)

    def reader(self) -> int:
        return int(self.pg.value("SELECT pid FROM outbox.stats()"))

    def workers(self) -> list[int]:
        return list(self.pg.pids("outbox_relay %"))


class ReplicaSide(Side):
    """A logical replica captures and delivers. Its source is set up like Debezium's."""

    def __init__(self, pg: Postgres, replica: Postgres) -> None:
        super().__init__(pg)
        self.replica = replica

    def tune(self, goal: str) -> None:
        tune_relay(self.replica, goal)

    def tune_table(self) -> None:
        """Runs the guide's own statements. The rewrite stands for a copy that comes after them."""
        replicas.run_step(self.pg, self.replica, replicas.steps("## Apply updates faster")[0])
        self.replica.execute("VACUUM FULL issues")

    def reader(self) -> int:
        return int(self.pg.pids("walsender")[0])

    def workers(self) -> list[int]:
        return [self.reader()]

    def outside(self) -> list[int]:
        return [pid for pid, in self.replica.execute("SELECT pid FROM pg_stat_activity WHERE backend_type <> 'client backend'")]


@contextmanager
def server(model: Postgres, name: str, workload: Workload, settings: dict[str, str]) -> Iterator[Postgres]:
    pg = Postgres(model.directory.parent / name, model.bin / "pg_config", model.settings | DURABLE | settings)
    try:
        pg.create().start().execute("CREATE SEQUENCE number;" + workload.setup(is_debezium=name == "debezium"))
        yield pg
    finally:
        pg.remove()


@contextmanager
def debezium(model: Postgres, cluster: KafkaCluster, workload: Workload) -> Iterator[DebeziumSide]:
    with server(model, "debezium", workload, LOGICAL_SOURCE) as pg:
        connectors = {CONNECTOR: workload.connector | LEAN}
        with closing(Debezium(pg.directory / "connect", pg, cluster, connectors, JVM, CONNECT_OFFSET_INTERVAL_MS)) as connect:
            yield DebeziumSide(pg, connect.start())


def install_relay(pg: Postgres, cluster: KafkaCluster, workload: Workload) -> None:
    pg.execute(f"""CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');
        CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_relay OPTIONS (protocol 'kafka', host '{cluster.address()}')""")
    pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps({"server": "kafka"} | workload.relay),))


@contextmanager
def outbox_relay(model: Postgres, cluster: KafkaCluster, workload: Workload) -> Iterator[Side]:
    with server(model, "outbox_relay", workload, {"wal_level": "replica"}) as pg:
        install_relay(pg, cluster, workload)
        pg.execute(workload.capture)
        pg.execute(workload.change(rows=1))     # a lane starts with its first event
        wait_relay(pg, "confirmed = 1")
        yield RelaySide(pg)


def replicate_outbox_table(source: Postgres, replica: Postgres) -> None:
    """Runs the guide's own statements."""
    publish, adopt, subscribe = replicas.steps("## Replicate an outbox table")
    source.execute("CREATE ROLE relay LOGIN REPLICATION;" + publish)
    replica.execute("DROP TABLE outboxevent")
    replicas.run_step(source, replica, adopt + subscribe)


@contextmanager
def logical_replica(model: Postgres, cluster: KafkaCluster, workload: Workload) -> Iterator[ReplicaSide]:
    with (server(model, "source", workload, LOGICAL_SOURCE) as pg,
          server(model, "replica", workload, {"wal_level": "replica"}) as replica):
        install_relay(replica, cluster, workload)
        if workload is WORKLOADS["outbox"]:
            replicate_outbox_table(pg, replica)
        else:
            replica.execute(f"TRUNCATE {workload.table};" + workload.capture)       # the subscription copies the rows
            replicas.subscribe(pg, replica)
        pg.execute(workload.change(rows=1))
        wait_relay(replica, "confirmed = 1")
        yield ReplicaSide(pg, replica)
