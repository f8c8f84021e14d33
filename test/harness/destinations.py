"""A broker of each protocol behind one interface, each read with an independent client."""

import json
import signal
import uuid
from collections import Counter, namedtuple
from contextlib import closing, contextmanager
from functools import cached_property

import kafka
import redis

from harness import processes
from harness.consumer import read_queue
from harness.kafka_cluster import API_VERSION, PASSWORD, USER
from harness.kafka_gateway import Gateway
from harness.kafka_mock import MockCluster
from harness.waiting import wait_until

Record = namedtuple("Record", "body fields key partition", defaults=[None, None])


class Destination:
    """Subclasses have `protocol`, `port` and read(route), and the faults down(), frozen() and rejecting(route)."""

    host = "127.0.0.1"
    needs_login = True
    user, password = USER, PASSWORD
    route = "events"
    suffix = ".other"       # as the header "suffix", it selects other_route
    keeps_order = True
    events_per_key = 30     # in a backlog
    answers_within = 2      # seconds, also on a busy machine

    @cached_property
    def other_route(self):
        return self.route + self.suffix

    @cached_property
    def routing_key(self):
        return self.route + "{headers.suffix}"

    def server_options(self):
        return {"host": self.host, "port": self.port}

    def attach(self, pg, server=None, user=None, password=None, **options):
        """Creates the foreign server `d` and the relay `r`."""
        server = {"protocol": self.protocol} | self.server_options() | (server or {})
        listed = ", ".join(f""" "{name}" '{value}'""" for name, value in server.items())
        pg.execute(f"CREATE SERVER d FOREIGN DATA WRAPPER outbox_relay OPTIONS ({listed})")
        if self.needs_login:
            pg.execute("CREATE USER MAPPING FOR PUBLIC SERVER d"
                       f" OPTIONS (user '{user or self.user}', password '{password or self.password}')")
        options = {"server": "d", "routing_key": self.routing_key} | options
        pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps(options),))

    def frozen(self):
        return processes.frozen(self.process.pid)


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

    def __init__(self, directory, certificate=None, ca_file=None, program="redis-server"):
        self.directory, self.port = directory, processes.free_port()
        self.client = redis.Redis(self.host, self.port)
        self.command = [program, "--bind", self.host, "--port", self.port, "--dir", directory, "--save", "",
                        "--appendonly", "yes", "--appendfsync", "always", "--appenddirname", self.port,
                        "--user", USER, "on", f">{PASSWORD}", "~*", "+xadd", "+select", "+multi", "+exec"]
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

    @contextmanager
    def denying(self, route):
        self.client.execute_command("ACL SETUSER", USER, "resetkeys")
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
    """A topic of its own in a KafkaCluster, with SASL PLAIN."""

    protocol = "kafka"
    login_error = "Authentication failed"

    def __init__(self, cluster):
        self.cluster, self.host = cluster, cluster.address("LOGIN")
        self.port, self.route = 9092, f"events-{uuid.uuid4()}"     # each host has its own port
        self.create_topic(self.route)

    @property
    def process(self):
        return self.cluster.nodes[0].process

    def create_topic(self, name, settings=None):
        with self.cluster.admin() as admin:
            admin.create_topics([kafka.admin.NewTopic(name, 4, len(self.cluster.nodes), topic_configs=settings)])

    def read(self, route):
        return read_topic(self.cluster.address(), route, api_version=API_VERSION)

    @contextmanager
    def down(self):
        self.cluster.close()
        try:
            yield
        finally:
            self.cluster.start()

    @contextmanager
    def without_automatic_creation(self):
        node, = self.cluster.nodes
        with self.down():
            node.settings["auto.create.topics.enable"] = "false"
        try:
            yield
        finally:
            with self.down():
                del node.settings["auto.create.topics.enable"]

    def rejecting(self, route):
        self.create_topic(route)
        return self.denying(route)

    @contextmanager
    def denying(self, route):
        rule = (f"User:{USER}", "*", kafka.admin.ACLOperation.WRITE, kafka.admin.ACLPermissionType.DENY,
                kafka.admin.ResourcePattern(kafka.admin.ResourceType.TOPIC, route))
        with self.cluster.admin() as admin:
            assert not admin.create_acls([kafka.admin.ACL(*rule)])["failed"]
            wait_until(lambda: admin.describe_acls(kafka.admin.ACLFilter(*rule))[0])
            yield
            admin.delete_acls([kafka.admin.ACLFilter(*rule)])

    def close(self):
        """Its topics go with the cluster."""


class Comparison(namedtuple("Comparison", "events lost out_of_order duplicates duplicated_ids")):
    def __str__(self):
        return "{} events, {} lost, {} out of order, {} duplicates".format(*self)


def compare_with_log(pg, destination, *other_routes):
    """Waits for the relay, and asserts that every committed event has arrived, in order per key where that applies."""
    wait_relay(pg, "(backlog, parked, dead) = (0, 0, 0)", 120)
    events = [json.loads(record.body) for route in (destination.route, *other_routes) for record in destination.read(route)]
    first_arrivals = {int(event["id"]): event["entity_id"] for event in events}
    committed = {number for number, in pg.execute("SELECT id FROM outbox.event")}
    newest, out_of_order = {}, 0
    for number, key in first_arrivals.items():
        out_of_order += number < newest.get(key, 0)
        newest[key] = number
    duplicated_ids = {number for number, copies in Counter(int(event["id"]) for event in events).items() if copies > 1}
    result = Comparison(len(committed), len(committed - set(first_arrivals)), out_of_order, len(events) - len(first_arrivals),
                        duplicated_ids)
    assert committed and set(first_arrivals) == committed and not (out_of_order and destination.keeps_order), str(result)
    return result


def assert_no_attempt_used(pg):
    assert pg.value("SELECT sum(refused) FROM outbox.stats() WHERE relay = 'r'") == 0


def wait_relay(pg, condition, timeout=60):
    wait_until(lambda: pg.value(f"SELECT bool_and({condition}) FROM outbox.stats() WHERE relay = 'r'"), timeout,
               f"the relay has {condition}")
