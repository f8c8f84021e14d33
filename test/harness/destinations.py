"""A broker of each protocol behind one interface, each read with an independent client."""

import json
import os
import signal
import uuid
from collections import namedtuple
from contextlib import closing, contextmanager

import kafka
import pytest
import redis

from harness import processes
from harness.consumer import read_queue
from harness.kafka_gateway import Gateway
from harness.kafka_mock import MockCluster
from harness.waiting import wait_until

USER, PASSWORD = "conformance", "pass w,rd=1"
Record = namedtuple("Record", "body fields key partition", defaults=[None, None])


class Destination:
    """Subclasses have `protocol`, `port` and read(route), and the faults down(), frozen() and rejecting(route)."""

    host = "127.0.0.1"
    needs_login = True
    route = "events"

    def attach(self, pg, server=None, password=PASSWORD, **options):
        """Creates the foreign server `d` and the relay `r`."""
        server = {"protocol": self.protocol, "host": self.host, "port": self.port} | (server or {})
        listed = ", ".join(f""" "{name}" '{value}'""" for name, value in server.items())
        pg.execute(f"CREATE SERVER d FOREIGN DATA WRAPPER outbox_relay OPTIONS ({listed})")
        if self.needs_login:
            pg.execute(f"CREATE USER MAPPING FOR PUBLIC SERVER d OPTIONS (user '{USER}', password '{password}')")
        options = {"server": "d", "routing_key": self.route + "{headers.suffix}"} | options
        pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps(options),))

    @contextmanager
    def frozen(self):
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)


class Amqp(Destination):
    protocol = "amqp"
    login_error = "refused"

    def __init__(self, broker):
        self.broker, self.port, self.frozen = broker, broker.port, broker.suspended
        broker.add_user(USER, PASSWORD)
        self.queues = [broker.declare(self.route, binding=self.route)]

    def read(self, route):
        return [Record(message.body, message.headers) for message in read_queue(self.broker, route, ())]

    @contextmanager
    def down(self):
        self.broker.kill()
        yield
        self.broker.start()

    @contextmanager
    def rejecting(self, route):
        yield
        self.queues.append(self.broker.declare(route, binding=route))

    def close(self):
        self.broker.recover()
        self.broker.delete(queues=self.queues, exchanges=["outbox"])
        self.broker.change_user("delete_user", USER)


class Redis(Destination):
    protocol = "redis"
    login_error = "WRONGPASS"

    def __init__(self, directory, certificate=None, ca_file=None):
        self.directory, self.port = directory, processes.free_port()
        self.client = redis.Redis(self.host, self.port)
        self.command = ["redis-server", "--bind", self.host, "--port", self.port, "--dir", directory, "--save", "",
                        "--appendonly", "yes", "--appendfsync", "always", "--appenddirname", self.port,
                        "--user", USER, "on", f">{PASSWORD}", "~*", "+xadd", "+select"]
        if certificate:
            self.port = processes.free_port()
            self.command += ["--tls-port", self.port, "--tls-cert-file", certificate.cert_file,
                             "--tls-key-file", certificate.key_file, "--tls-ca-cert-file", ca_file]
        self.start()

    def start(self):
        def answers():
            try:
                return self.client.ping()
            except redis.ConnectionError:
                return False

        self.process = processes.start(list(map(str, self.command)), self.directory / "redis.log", processes.environment())
        wait_until(answers)

    def read(self, route):
        entries = [{name.decode(): value.decode() for name, value in fields.items()} for _, fields in self.client.xrange(route)]
        return [Record(fields.pop("body").encode(), fields, fields.pop("key", None)) for fields in entries]

    @contextmanager
    def down(self):
        self.close()
        yield
        self.start()

    @contextmanager
    def rejecting(self, route):
        self.client.execute_command("ACL SETUSER", USER, "resetkeys", f"~{self.route}")
        yield
        self.client.execute_command("ACL SETUSER", USER, f"~{route}")

    def limit_size(self, size):
        self.client.config_set("proto-max-bulk-len", size)

    def close(self):
        processes.end(self.process, signal.SIGKILL)


def read_topic(address, topic, **options):
    with closing(kafka.KafkaConsumer(bootstrap_servers=address, fetch_max_wait_ms=10, **options)) as consumer:
        partitions = [kafka.TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)]
        consumer.assign(partitions)
        consumer.seek_to_beginning()
        ends, records = consumer.end_offsets(partitions), []

        def at_end():
            for batch in consumer.poll(100, 100_000).values():
                records.extend(Record(each.value, {name: value.decode() for name, value in each.headers},
                                      each.key and each.key.decode(), each.partition) for each in batch)
            return all(consumer.position(partition) >= end for partition, end in ends.items())

        wait_until(at_end, 60, interval=0)
    return records


class MockKafka(Destination):
    protocol = "kafka"
    login_error = "Authentication failed"

    def __init__(self, certificate=None, ca_file=None):
        self.mock = MockCluster()
        self.gateway = Gateway(self.mock, USER, PASSWORD, certificate, ca_file)
        self.port, self.process = self.gateway.port, self.mock.process

    def read(self, route):
        return read_topic(f"{self.host}:{self.mock.port}", route, api_version=(0, 11))

    @contextmanager
    def down(self):
        self.mock.call("broker_set_down", 1)
        yield
        self.mock.call("broker_set_up", 1)

    @contextmanager
    def rejecting(self, route):
        self.gateway.produce_error = lambda request: 29 if route.encode() in request else 0    # TOPIC_AUTHORIZATION_FAILED
        yield
        self.gateway.produce_error = lambda request: 0

    def limit_size(self, size):
        self.gateway.produce_error = lambda request: 10 if len(request) > size else 0      # MESSAGE_TOO_LARGE

    def close(self):
        self.gateway.close()
        self.mock.close()


class RealKafka(Destination):
    """The cluster in OUTBOX_TEST_KAFKA (host:port), without TLS or login. Tests that need to break it are skipped."""

    protocol = "kafka"
    needs_login = False
    address = os.environ.get("OUTBOX_TEST_KAFKA")

    def __init__(self):
        self.host, self.port = self.address.rsplit(":", 1)
        self.route = f"outbox-test-{uuid.uuid4()}"
        self.admin = kafka.KafkaAdminClient(bootstrap_servers=self.address)
        self.admin.create_topics([kafka.admin.NewTopic(self.route, 4, 1)])

    def read(self, route):
        return read_topic(self.address, route)

    def down(self, *_):
        pytest.skip("needs control of the broker")

    frozen = rejecting = down
    login_error = property(down)

    def close(self):
        self.admin.delete_topics([self.route])
        self.admin.close()


def wait_relay(pg, condition, timeout=60):
    wait_until(lambda: pg.value(f"SELECT bool_and({condition}) FROM outbox.stats() WHERE relay = 'r'"), timeout,
               f"the relay has {condition}")
