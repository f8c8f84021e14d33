"""Where musl differs from glibc: its resolver and the stacks of its threads. `bash test/run musl` provides the server."""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from harness import build, handlers
from harness.certificates import Authority
from harness.destinations import MockKafka, Redis, wait_relay
from harness.postgres import Postgres
from harness.receiver import Receiver
from harness.stage import Stage


@pytest.fixture
def pg(brokerless: Postgres, pg_config: str) -> Postgres:
    """A server that knows the host names of lookups.c."""
    library = brokerless.directory / "lookups.so"
    source = Path(__file__).with_name("lookups.c")
    subprocess.run([build.ask(pg_config, "cc"), "-shared", "-fPIC", "-o", library, source], check=True)
    brokerless.wrapper = ["env", f"LD_PRELOAD={library}"]
    return brokerless.restart()


def test_a_lane_with_musl_reaches_rabbitmq_by_its_name(stage: Stage) -> None:
    stage.pg.set(outbox_relay__amqp_url=stage.broker.url().replace("127.0.0.1", "localhost"))
    stage.pg.restart()
    handlers.emit(stage.pg, 100)
    committed, received = stage.read()
    assert len(committed) == 100 and {message.event_id for message in received} == {row[0] for row in committed}
    libraries = Path(f"/proc/{stage.lane_pid()}/maps").read_text(encoding="utf-8")
    assert "musl/libc.so" in libraries and "libc.so.6" not in libraries


def test_a_webhook_is_reached_by_its_name_over_tls(brokerless: Postgres) -> None:
    authority = Authority(brokerless.directory / "ca")
    brokerless.set(outbox_relay__webhook_ca_file=authority.ca_file)
    with closing(Receiver(authority.issue("receiver", "DNS:localhost"))) as receiver:
        brokerless.execute("SELECT outbox.create_webhook('a', %s)", (f"https://localhost:{receiver.server_port}",))
        handlers.emit(brokerless, 1, per_key=3)
        assert [request.json["payload"]["n"] for request in receiver.wait(3)] == [1, 2, 3]


def test_a_lookup_without_an_answer_ends_at_the_connect_timeout(pg: Postgres) -> None:
    pg.set(outbox_relay__connect_timeout="500ms")
    with closing(Redis(pg.directory)) as destination:
        destination.attach(pg, {"host": "silent.test"})
        handlers.emit(pg, 1)
        wait_relay(pg, "last_error ~ 'could not resolve broker host'", 20)
        pg.execute("ALTER SERVER d OPTIONS (SET host 'localhost')")
        wait_relay(pg, "confirmed = 1")
        pg.stop()       # the abandoned lookups are still waiting


def test_a_thread_of_libcurl_has_a_large_stack(pg: Postgres, receiver: Receiver) -> None:
    pg.execute("SELECT outbox.create_webhook('a', %s)", (f"http://deep.test:{receiver.server_port}",))
    handlers.emit(pg, 1)
    assert len(receiver.wait(1, timeout=20)) == 1


def test_a_thread_of_the_kafka_module_has_a_large_stack(pg: Postgres) -> None:
    with closing(MockKafka()) as destination:
        destination.attach(pg, {"host": "deep.test"})
        handlers.emit(pg, 1)
        wait_relay(pg, "confirmed = 1", 20)
