"""Ways to get the changes of table `live` to RabbitMQ. Each is a context manager that yields its processes outside PostgreSQL."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO

from backlog import TYPE
from harness.broker import Broker
from harness.postgres import Postgres

HERE = Path(__file__).parent

# initiator_id carries the transaction id, by which latency is measured.
TRIGGER = """
    CREATE OR REPLACE FUNCTION write_outbox() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE
        data jsonb := to_jsonb(NEW);
    BEGIN
        INSERT INTO classic_outbox (event_type, entity_type, entity_id, initiator_id, payload)
        SELECT 'bench_event.updated', 'bench_event', NEW.id, pg_current_xact_id(),
               jsonb_build_object('data', data, 'previous_attributes', jsonb_object_agg(key, value))
          FROM jsonb_each(to_jsonb(OLD)) WHERE value <> data -> key;
        RETURN NULL;
    END $$;
    CREATE TRIGGER write_outbox AFTER UPDATE ON live FOR EACH ROW EXECUTE FUNCTION write_outbox()"""


@dataclass
class Rig:
    pg: Postgres
    broker: Broker
    programs: dict[str, Path]


@contextmanager
def daemon(*command: object, stdin: IO[bytes] | None = None) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([str(part) for part in command], stdin=stdin, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def untracked(rig: Rig) -> Iterator[list[int]]:
    yield []


@contextmanager
def capture(rig: Rig) -> Iterator[list[int]]:
    rig.pg.execute("""SELECT outbox.track('live', '{"entity": "bench_event"}')""")
    yield []


@contextmanager
def relay(rig: Rig) -> Iterator[list[int]]:
    rig.pg.execute("SELECT outbox.create_relay('live')")
    with capture(rig):
        yield []
    rig.pg.execute("CALL outbox.drain_destination('relay', 'live')")
    rig.pg.execute("SELECT outbox.drop_relay('live')")


@contextmanager
def poller(rig: Rig, options: list[str]) -> Iterator[list[int]]:
    rig.pg.execute((HERE / "classic_outbox.sql").read_text(encoding="utf-8") + TRIGGER)
    with daemon(sys.executable, HERE / "poller.py", rig.pg.dsn(), rig.broker.url(), *options) as process:
        yield [process.pid]
    rig.pg.execute("DROP TABLE classic_outbox")


@contextmanager
def decoding(rig: Rig) -> Iterator[list[int]]:
    pg = rig.pg
    pg.set(wal_level="logical")
    restricts_plugins = bool(pg.execute("SELECT 1 FROM pg_settings WHERE name = 'output_plugin_libraries'"))
    if restricts_plugins:      # newer minor releases
        pg.set(output_plugin_libraries="wal2json")
    pg.restart()
    pg.execute("ALTER TABLE live REPLICA IDENTITY FULL")      # the other methods also send the old values
    pg.execute("SELECT pg_create_logical_replication_slot('live', 'wal2json')")
    options = ["-oformat-version=2", "-oinclude-xids=1", "-oinclude-transaction=0", "-oadd-tables=public.live"]
    with (daemon(pg.bin / "pg_recvlogical", "-d", pg.dsn(), "--slot=live", "--start", "--file=-", *options) as reader,
          daemon(rig.programs["bare_publisher"], "--url", rig.broker.url(), "--routing-key", TYPE, "--wal2json",
                 stdin=reader.stdout) as publisher):
        yield [reader.pid, publisher.pid]
    pg.execute("SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots")
    pg.execute("SELECT pg_drop_replication_slot('live')")
    if restricts_plugins:
        pg.set(output_plugin_libraries=None)
    pg.set(wal_level="replica")
    pg.restart()


METHODS: dict[str, Callable[[Rig], AbstractContextManager[list[int]]]] = {
    "untracked": untracked,
    "capture only": capture,
    "outbox_relay": relay,
    "poller": partial(poller, options=[]),
    "poller, confirms": partial(poller, options=["--confirms"]),
    "wal2json": decoding,
}
WITHOUT_MESSAGES = ["untracked", "capture only"]
