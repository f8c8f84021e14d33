"""A Citus cluster on loopback. Citus must be installed in the server under test."""

from pathlib import Path

import pytest

from harness import build
from harness.pages import DOCS, blocks, run_sql, section
from harness.postgres import Postgres
from harness.waiting import wait_until

SETTINGS = {"shared_preload_libraries": "citus,outbox_relay", "citus.enable_unsafe_triggers": "on", "wal_level": "logical",
            "citus.shard_count": "6", "citus.recover_2pc_interval": "1s", "citus.node_connection_timeout": "2s",
            "max_prepared_transactions": "60", "ssl": "off", "citus.node_conninfo": "sslmode=disable",
            "citus.enable_statistics_collection": "off", "outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
# For tests without Citus: its catalog, with a distributed table, a reference table, and one that is neither.
IMITATION = """
    SET allow_system_table_mods = on;
    CREATE TABLE pg_catalog.pg_dist_partition (logicalrelid regclass, partmethod "char", colocationid int, repmodel "char");
    CREATE TABLE t (id int PRIMARY KEY);
    CREATE TABLE reference (id int PRIMARY KEY);
    CREATE TABLE ordinary (id int PRIMARY KEY);
    INSERT INTO pg_dist_partition VALUES ('t', 'h', 1, 's'), ('reference', 'n', 2, 't')"""
# In addition, this makes the server a coordinator whose worker is down.
IMITATED_NODES = """
    CREATE TABLE pg_catalog.pg_dist_local_group AS SELECT 0 AS groupid;
    CREATE TABLE pg_catalog.pg_dist_node AS SELECT 1 AS groupid;
    CREATE TABLE pg_catalog.pg_dist_shard (logicalrelid regclass, shardid bigint);
    CREATE TABLE pg_catalog.pg_dist_placement (shardid bigint, groupid int);
    CREATE FUNCTION pg_catalog.run_command_on_workers(text) RETURNS TABLE (nodename text, nodeport int, success bool, result text)
        LANGUAGE sql AS $$SELECT 'worker', 5432, false, 'down'$$;
    CREATE FUNCTION pg_catalog.run_command_on_coordinator(text, OUT success bool, OUT result text)
        LANGUAGE plpgsql AS $$BEGIN success := true; EXECUTE $1 INTO result; END$$"""


def is_installed() -> bool:
    return Path(build.ask(build.system_pg_config(), "sharedir"), "extension/citus.control").exists()


needed = pytest.mark.skipif(not is_installed(), reason="Citus is not installed in this PostgreSQL")


def caveats(node: Postgres, sql: str) -> list[str | None]:
    """The severity of each message which says that the statement leaves out the workers."""
    messages = []
    with node.connect() as session:
        session.add_notice_handler(lambda said: messages.append((said.severity, said.message_primary or "")))
        session.execute(sql)
    return [severity for severity, text in messages if "only the Citus coordinator" in text]


class Cluster:
    """make_server(**settings) returns a server that is not running. The nodes have Citus, but not outbox_relay."""

    def __init__(self, make_server, workers=2):
        self._make_server = make_server
        self.coordinator, self.workers = self.new_node(), []
        self.coordinator.execute(f"SELECT citus_set_coordinator_host('127.0.0.1', {self.coordinator.port})")
        for _ in range(workers):
            self.workers.append(self.new_node())
            self.coordinator.execute(f"SELECT citus_add_node('127.0.0.1', {self.workers[-1].port})")

    def new_node(self) -> Postgres:
        node = self._make_server(**SETTINGS).start()
        node.execute("CREATE EXTENSION citus")
        return node

    def install(self) -> "Cluster":
        self.coordinator.execute("CREATE EXTENSION outbox_relay")
        self.coordinator.execute("SELECT outbox.drop_relay('default')")
        self.distribute()
        return self

    def distribute(self) -> list[tuple]:
        return self.coordinator.execute("SELECT section, name, action FROM outbox.distribute_config()")

    def events(self, columns="event_type") -> list[tuple]:
        """Of all nodes, sorted."""
        nodes = self.coordinator, *self.workers
        return sorted(row for node in nodes for row in node.execute(f"SELECT {columns} FROM outbox.event"))

    def problems(self) -> list[tuple[str, str]]:
        return self.coordinator.execute("SELECT problem, detail FROM outbox.problems()")

    def wait_healthy(self) -> None:
        wait_until(lambda: not self.problems(), 60, "no node has a problem")

    def move_shard(self, table: str, key: int, mode: str = "block_writes") -> None:
        """Moves the shard that has this key to another worker."""
        (shard, source), = self.coordinator.execute("SELECT shardid, nodeport FROM pg_dist_shard_placement"
                                                    f" WHERE shardid = get_shard_id_for_distribution_column('{table}', {key})")
        target = next(worker.port for worker in self.workers if worker.port != source)
        self.coordinator.execute(
            f"SELECT citus_move_shard_placement({shard}, '127.0.0.1', {source}, '127.0.0.1', {target}, '{mode}')")

    def install_rebalancing(self) -> None:
        self.coordinator.execute((DOCS.parent / "examples/citus/rebalance.sql").read_text(encoding="utf-8"))

    def follow_guide(self, heading: str, **replacements: str) -> None:
        """Runs the SQL of a section, one statement at a time. The guide's third worker is the newest one here."""
        examples = blocks(section("how-to/citus.md", f"## {heading}"))
        script = "".join(code for language, code in examples if language == "sql")
        for old, new in {"'worker3', 5432": f"'127.0.0.1', {self.workers[-1].port}", **replacements}.items():
            script = script.replace(old, new)
        run_sql(self.coordinator, script, timeout=900)
