"""Redis under Sentinel, and peers that answer differently from Redis 7."""

import re
import socketserver
import threading
from contextlib import ExitStack, closing, suppress

import pytest
import redis

from harness import handlers, processes, senders, virtualenvs
from harness.destinations import Destination, Redis, compare_with_log, wait_relay
from harness.pages import section
from harness.waiting import wait_until

SECRET = "4111111111111111"


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


class Sentinel(Destination):
    protocol, needs_login = "redis", False

    def __init__(self, directory, primary):
        self.port = processes.free_port()
        configuration = directory / "sentinel.conf"
        configuration.write_text(f"bind {self.host}\nport {self.port}\ndir {directory}\n"
                                 f"sentinel monitor main {self.host} {primary.port} 1\n", encoding="utf-8")
        processes.own(configuration)
        self.process = processes.start(["redis-server", str(configuration), "--sentinel"], directory / "sentinel.log",
                                       processes.environment())
        self.client = redis.Redis(self.host, self.port)
        wait_until(self._answers)

    def _answers(self):
        with suppress(redis.ConnectionError):
            return self.client.ping()
        return False

    def close(self):
        processes.end(self.process)


def test_a_failover_by_sentinel_loses_at_most_a_second_with_the_manuals_settings(pg, note):
    settings = re.findall(r"`(min-replicas-[\w-]+) (\d+)`", section("how-to/kafka-redis.md", "## Redis Streams"))
    with ExitStack() as stack:
        primary, *replicas = nodes = [stack.enter_context(closing(Redis(pg.directory))) for _ in range(3)]
        for node in nodes:
            for name, value in [*settings, ("repl-diskless-sync-delay", 0), ("repl-diskless-load", "swapdb")]:
                node.client.config_set(name, value)
        for replica in replicas:
            replica.client.replicaof(primary.host, primary.port)
        wait_until(lambda: all(replica.client.info("replication")["master_link_status"] == "up" for replica in replicas))
        sentinel = stack.enter_context(closing(Sentinel(pg.directory, primary)))
        wait_until(lambda: [each.get("master-link-status") for each in sentinel.client.sentinel_slaves("main")] == ["ok"] * 2)
        primary.attach(pg, {"host": ",".join(f"{node.host}:{node.port}" for node in nodes)})

        # Events flow until no replica follows the old primary. How many of those are lost depends on the machine's speed.
        sentinel.client.sentinel_failover("main")
        wait_until(lambda: handlers.emit(pg, 1) or primary.client.info("replication")["connected_slaves"] == 0, interval=0.05)
        before = pg.value("SELECT count(*) FROM outbox.event")
        handlers.emit(pg, 1, 100, first=2)
        wait_relay(pg, "backlog = 0")
        promoted, = [node for node in replicas if node.client.info("replication")["role"] == "master"]
        kept = [record.body for record in promoted.read(primary.route)]
        note(f"{before + 100 - len(set(kept))} of {before + 100} events were lost")
        assert len({body for body in kept if b'"n": 1}' not in body and b'"n":1}' not in body}) == 100
        pg.stop()


def test_an_error_from_sentinels_port_shows_no_payload(pg):
    with closing(Redis(pg.directory)) as primary, closing(Sentinel(pg.directory, primary)) as sentinel:
        sentinel.attach(pg, body="payload")
        pg.execute("SELECT outbox.emit('t', %s)", (SECRET,))
        wait_relay(pg, "last_error ~ 'unknown command'")
        assert SECRET not in pg.psql("-c", "SELECT outbox.stats(), outbox.health(), outbox.metrics()") + pg.log_text()
        assert "port of Sentinel" in pg.value("SELECT last_error FROM outbox.stats()")


class ScriptedPeer(Destination, socketserver.ThreadingTCPServer):
    """answer(command, is_in_transaction) returns the bytes of a reply, or None for that of Redis."""

    protocol, needs_login, daemon_threads = "redis", False, True

    def __init__(self, answer):
        class Connection(socketserver.StreamRequestHandler):
            def handle(self):
                queued = None
                with suppress(ConnectionError):
                    while line := self.rfile.readline():
                        command, *_ = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]
                        reply = answer(command, queued is not None)
                        if command == b"MULTI":
                            queued, usual = 0, b"+OK\r\n"
                        elif command == b"EXEC":
                            queued, usual = None, b"*%d\r\n" % queued + b"$3\r\n1-1\r\n" * queued
                        elif queued is not None:
                            queued, usual = queued + 1, b"+QUEUED\r\n"
                        else:
                            usual = b"$3\r\n1-1\r\n"
                        self.wfile.write(usual if reply is None else reply)

        super().__init__((self.host, 0), Connection)
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


def test_a_primary_that_becomes_read_only_within_a_transaction_is_left_immediately(pg):
    """Valkey 9.1 then owes the reply to EXEC."""
    def answer(command, is_in_transaction):
        if is_in_transaction:
            return b"" if command == b"EXEC" else b"-READONLY You can't write against a read only replica.\r\n"
        return None

    with closing(ScriptedPeer(answer)) as peer:
        peer.attach(pg, confirm_timeout="10min")
        handlers.emit(pg, 1, 50)
        wait_relay(pg, "reconnects > 0 AND last_error ~ 'READONLY'", 30)


@pytest.mark.long
def test_a_planned_failover_of_valkey_during_runs_does_not_stall_the_lane(pg, note):
    program = virtualenvs.conda_programs("valkey-server", "9.1") / "valkey-server"
    with closing(Redis(pg.directory, program=program)) as primary, closing(Redis(pg.directory, program=program)) as replica:
        for node in primary, replica:
            node.client.config_set("repl-diskless-sync-delay", 0)
            node.client.config_set("appendfsync", "no")     # the events of a failed run are sent again one at a time
        replica.client.replicaof(primary.host, primary.port)
        primary.attach(pg, {"host": f"{primary.host}:{primary.port},{replica.host}:{replica.port}"}, confirm_timeout="10min")
        for number in range(6):
            wait_until(lambda: replica.client.info("replication").get("master_link_status") == "up")
            before = primary.client.xlen(primary.route)
            handlers.emit(pg, 1, 10_000, first=1 + number * 10_000)
            wait_until(lambda: primary.client.xlen(primary.route) > before, interval=0.001)
            primary.client.execute_command("FAILOVER")
            wait_until(lambda: replica.client.info("replication")["role"] == "master")
            primary, replica = replica, primary
            wait_relay(pg, "backlog = 0", 30)
        note(f"{compare_with_log(pg, primary)}")


def test_a_large_array_ends_the_connection_before_it_takes_memory(pg):
    with closing(ScriptedPeer(lambda command, _: b"*2000000\r\n" + b":1\r\n" * 2_000_000 if command == b"XADD" else None)) as peer:
        peer.attach(pg)
        handlers.emit(pg, 1)
        wait_relay(pg, "last_error = 'reply from Redis is too large'", 30)
        assert senders.failures(pg) == 0


def emit_to_two_streams(pg, keys, per_key):
    pg.execute("SELECT count(outbox.emit('t', '{}', 's' || mod(key, 2), key::text))"
               "  FROM generate_series(1, %s) AS key, generate_series(1, %s)", (keys, per_key))


def test_two_streams_do_not_take_a_transaction_for_each_run(pg):
    with closing(Redis(pg.directory)) as server:
        emit_to_two_streams(pg, 200, 40)
        server.attach(pg, start="beginning", routing_key="{entity_type}")
        wait_relay(pg, "confirmed = 8000")
        assert 0 < server.client.info("commandstats")["cmdstat_multi"]["calls"] < 100


def test_a_stopping_lane_does_not_wait_for_the_runs_that_its_sender_has_not_begun(pg):
    """A run needs waiting events and room in the window. So one read takes all events, and the keys are few."""
    transactions, may_answer = [], threading.Event()

    def answer(command, _):
        if command == b"MULTI":
            transactions.append(command)
            may_answer.wait(60)

    pg.set(outbox_relay__stop_timeout="1min")
    pg.restart()
    with closing(ScriptedPeer(answer)) as peer:
        emit_to_two_streams(pg, 20, 10)
        peer.attach(pg, start="beginning", routing_key="{entity_type}", confirm_timeout="10min")
        wait_until(lambda: transactions, what="the sender begins a transaction")
        pg.execute("SELECT outbox.pause_destination('relay', 'r')")
        wait_relay(pg, "state = 'paused'", 30)
        may_answer.set()
        assert pg.value("SELECT confirmed + backlog FROM outbox.stats()") == 200


def test_a_transaction_writes_to_one_stream(pg):
    """A sharding proxy may send a whole transaction to the node of its first key."""
    with closing(Redis(pg.directory)) as server, server.client.monitor() as monitor:
        pg.execute("""SELECT outbox.emit('t', '{}', 'thing', 'k' || mod(i, 4),
                                         headers => jsonb_build_object('suffix', CASE mod(i, 2) WHEN 0 THEN %s::text ELSE '' END))
                        FROM generate_series(1, 200) AS i""", (server.suffix,))
        server.attach(pg, start="beginning")
        assert compare_with_log(pg, server, server.other_route).duplicates == 0
        commands = []
        while not commands or commands[-1][0] != "XRANGE":
            commands.append(monitor.next_command()["command"].split()[:2])
    transactions = re.findall(r"MULTI (.*?)EXEC", " ".join(command[-1] for command in commands))
    assert {tuple(set(streams.split())) for streams in transactions} - {()} == {(server.route,), (server.other_route,)}
