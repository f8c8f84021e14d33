"""Debezium's PostgreSQL connector from Maven Central, in a standalone Kafka Connect worker on loopback."""

import json
import signal
from contextlib import closing
from http.client import HTTPConnection

from harness import kafka_cluster, processes
from harness.kafka_cluster import QUICK_START, java, maven_libraries, write_properties
from harness.waiting import wait_until

VERSION = "3.7.1.Final"
STRING_CONVERTER = "org.apache.kafka.connect.storage.StringConverter"
JSON_CONVERTER = "org.apache.kafka.connect.json.JsonConverter"

# The event router with its default columns and topics. Keys and payloads are sent as they are stored.
OUTBOX_ROUTER = {
    "table.include.list": "public.outboxevent",
    "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
    "key.converter": STRING_CONVERTER, "value.converter": STRING_CONVERTER,
}


def libraries():
    return maven_libraries(f"debezium-{VERSION}-kafka-{kafka_cluster.VERSION}", "debezium.xml",
                           debezium=VERSION, kafka=kafka_cluster.VERSION)


class Debezium:
    """Streams the changes of a server with wal_level = logical, without a snapshot.

    connectors maps a name to the connector's settings. The name is also that of its slot, publication and topic prefix.
    """

    def __init__(self, directory, pg, cluster, connectors, flags=("-Xmx512m", *QUICK_START), offset_interval_ms=1000):
        directory.mkdir()
        processes.own(directory)
        self.pg, self.names, self.log, self.process = pg, list(connectors), directory / "log", None
        self.port = processes.free_port()
        worker = {
            "bootstrap.servers": cluster.address(), "listeners": f"http://127.0.0.1:{self.port}",
            "plugin.discovery": "service_load",
            "offset.storage.file.filename": directory / "offsets", "offset.flush.interval.ms": offset_interval_ms,
            "key.converter": JSON_CONVERTER, "key.converter.schemas.enable": "false",
            "value.converter": JSON_CONVERTER, "value.converter.schemas.enable": "false",
            "producer.acks": "all", "producer.enable.idempotence": "true",     # as our producer has them
        }
        files = [write_properties(directory / f"connector-{name}.properties", self._connector(name) | settings)
                 for name, settings in connectors.items()]
        self.command = java(libraries(), flags, "org.apache.kafka.connect.cli.ConnectStandalone",
                            write_properties(directory / "worker.properties", worker), *files)

    def _connector(self, name):
        return {
            "name": name, "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1", "database.port": self.pg.port, "database.user": "postgres",
            "database.dbname": "postgres", "database.sslmode": "disable", "snapshot.mode": "no_data",
            "topic.prefix": name, "slot.name": name, "publication.name": name, "publication.autocreate.mode": "filtered",
        }

    def start(self):
        self.process = processes.start(self.command, self.log, processes.environment())
        for name in self.names:
            wait_until(lambda: self.walsender(name), 120, f"connector {name} is streaming", interval=0.1)
        return self

    def configure(self, name, settings):
        """Changes some settings, which restarts the connector in the same JVM."""
        previous = self.walsender(name)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as rest:
            rest.request("PATCH", f"/connectors/{name}/config", json.dumps({key: str(value) for key, value in settings.items()}),
                         {"Content-Type": "application/json"})
            response = rest.getresponse()
            assert response.status == 200, response.read()
        wait_until(lambda: self.walsender(name) not in (None, previous), 120, f"connector {name} has restarted", interval=0.1)

    def walsender(self, name):
        """Its pid, or None unless the connector is streaming."""
        log = self.log.read_text(errors="replace")
        assert self.process.poll() is None and "Task is being killed" not in log, log[-3000:]
        return self.pg.value("SELECT max(pid) FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid"
                             " WHERE state = 'streaming' AND slot_name = %s", (name,))

    def close(self):
        if self.process:
            processes.end(self.process, signal.SIGKILL)
