"""A destination of each kind that can fail with ordinary errors, for faults/failure_matrix.py.

Each has a database of its own, so outbox.health() speaks of it alone. An event's key decides its fate: the first event of a key
that starts with "bad" always fails, and that of a key that starts with "slow" fails after a second. The event's type is its
route. During an outage, every event of the route MAIN fails. The events of a key that starts with "doomed" fail until repair().
"""

import json
import random
import threading
import time
import uuid
from collections import Counter
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from typing import Any

import pika
import psycopg
from kafka import KafkaConsumer, TopicPartition

from harness import destinations
from harness.broker import Broker
from harness.kept_connection import is_closed
from harness.postgres import Postgres
from harness.receiver import Receiver, Request

MAIN, OTHER = "main", "other"
DOOMED = "doomed"
NAME = "patient"
CAUSE = "out of ink"

Payload = dict[str, Any]        # "key", its number "n" from 1, "route", "fate", "type" and "tenant"
Event = tuple[str, int]         # key and number


class Breakable:
    outage_cause = event_cause = CAUSE      # a part of the error's text

    def __init__(self, pg: Postgres, broker: Broker, resources: ExitStack) -> None:
        self.pg, self.broker, self.resources = pg, broker, resources
        self.database = f"{type(self).__name__.lower()}_{uuid.uuid4().hex[:6]}"
        self.good: list[Event] = []
        self.faults: list[str] = []
        self.logged = 0                     # messages of the server log that a script has seen
        self.doomed_by = "nothing"          # what sets doomed events apart: their "type" or their "tenant"
        self._numbers: Counter[str] = Counter()
        pg.execute(f"CREATE DATABASE {self.database}")
        self._session = resources.enter_context(closing(pg.connect(self.database)))
        self.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default')")
        self.create()

    # What each kind defines

    def create(self) -> None:
        raise NotImplementedError

    def set_outage(self, is_out: bool) -> None:
        raise NotImplementedError

    def repair(self) -> None:
        """Ends the failures of doomed events, and those of fail_at_random()."""
        raise NotImplementedError

    def fail_at_random(self) -> None:
        """Makes half of all tries fail. A broker cannot toss a coin for each, so it needs a call for each toss."""
        self.set_outage(random.random() < 0.5)

    def accepted(self) -> Iterable[Payload]:
        raise NotImplementedError

    def failures(self) -> int:
        """The tries that have failed so far."""
        return int(self.value("SELECT coalesce(sum(refused + returned + dead), 0) FROM outbox.stats()"))

    def slow_failures(self) -> int:
        """The same, but those that overlap count once."""
        return self.failures()

    def send(self, payloads: list[Payload]) -> None:
        self.execute("""
            SELECT count(outbox.emit(p ->> 'type', p, 'thing', p ->> 'key', workspace_id => p ->> 'tenant',
                   headers => jsonb_build_object(
                       'good_route', CASE p ->> 'fate' WHEN 'good' THEN p ->> 'route' WHEN 'doomed' THEN 'doomed' ELSE '' END,
                       'topic', CASE p ->> 'fate' WHEN 'doomed' THEN 'doomed' ELSE p ->> 'route' END)))
              FROM jsonb_array_elements(%s) AS p""", json.dumps(payloads))

    # What they share

    def execute(self, sql: str, *parameters: object) -> list[Any]:
        if is_closed(self._session):
            self._session = self.resources.enter_context(closing(self.pg.connect(self.database)))
        cursor = self._session.execute(sql, parameters or None)
        return list(cursor) if cursor.description else []

    def value(self, sql: str, *parameters: object) -> Any:
        return self.execute(sql, *parameters)[0][0]

    def create_relay(self, **options: object) -> None:
        self.execute("SELECT outbox.create_relay(%s, %s)", NAME, json.dumps(options))

    def create_server(self, password: str = destinations.Destination.password, **options: object) -> str:
        listed = ", ".join(f"{name} '{value}'" for name, value in options.items())
        self.execute(f"CREATE SERVER d FOREIGN DATA WRAPPER outbox_relay OPTIONS ({listed}); CREATE USER MAPPING FOR PUBLIC SERVER"
                     f" d OPTIONS (user '{destinations.Destination.user}', password '{password}')")
        return "d"

    def emit(self, keys: Iterable[str], route: str = MAIN) -> list[Event]:
        """Writes the next event of each key. Returns those that arrive in the end."""
        payloads: list[Payload] = []
        for key in keys:
            self._numbers[key] += 1
            fate = next((fate for fate in ("bad", "slow") if key.startswith(fate) and self._numbers[key] == 1), "good")
            payload = {"key": key, "n": self._numbers[key], "route": route, "fate": fate, "type": route, "tenant": "acme"}
            if key.startswith(DOOMED):
                payload |= {"fate": DOOMED, self.doomed_by: f"{route}_{DOOMED}"}
            payloads.append(payload)
        self.send(payloads)
        good = [(each["key"], each["n"]) for each in payloads if each["fate"] in ("good", DOOMED)]
        self.good += good
        return good

    def arrived(self) -> list[Event]:
        """In order, without duplicates."""
        return list(dict.fromkeys((each["key"], each["n"]) for each in self.accepted()))

    def dead(self) -> int:
        return int(self.value("SELECT count(*) FROM outbox.dead_letters"))

    def expect(self, holds: object, fault: str) -> None:
        """Unlike an assertion, this lets the script go on, so that one run shows every fault."""
        if not holds and fault not in self.faults:
            self.faults.append(fault)


class RabbitMQ(Breakable):
    """A headers exchange sends what shall fail to a queue that is always full."""
    outage_cause = event_cause = "basic.nack"

    def create(self) -> None:
        self.exchange, self.queue, self.full = self.database, self.database, f"{self.database}.full"
        self._taken: list[Payload] = []
        self.resources.callback(self.broker.delete, queues=[self.queue, self.full], exchanges=[self.exchange])
        self.channel = self.resources.enter_context(self.broker.connect()).channel()
        self.channel.exchange_declare(self.exchange, "headers", durable=True)
        self.channel.queue_declare(self.queue, durable=True)
        self.channel.queue_declare(self.full, durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
        for queue, route in (self.queue, MAIN), (self.queue, OTHER), (self.full, ""), (self.full, DOOMED):
            self.channel.queue_bind(queue, self.exchange, "", {"good_route": route})
        self.create_relay(exchange=self.exchange, exchange_type="headers")

    def _refuse(self, route: str, refuses: bool) -> None:
        self.channel.queue_bind(self.full if refuses else self.queue, self.exchange, "", {"good_route": route})
        self.channel.queue_unbind(self.queue if refuses else self.full, self.exchange, "", {"good_route": route})

    def set_outage(self, is_out: bool) -> None:
        self._refuse(MAIN, is_out)

    def repair(self) -> None:
        self._refuse(MAIN, False)
        self._refuse(DOOMED, False)

    def accepted(self) -> Iterable[Payload]:
        while body := self.channel.basic_get(self.queue, auto_ack=True)[2]:
            self._taken.append(json.loads(body)["payload"])
        return self._taken


class Kafka(Breakable):
    """Only a whole topic can be denied, so doomed events have their own."""
    outage_cause, event_cause = "authorization failed", "too large"
    MESSAGE_TOO_LARGE, TOPIC_AUTHORIZATION_FAILED = 10, 29

    def create(self) -> None:
        kafka = self.resources.enter_context(closing(destinations.MockKafka()))
        self._denied = {DOOMED}
        self._taken: list[Payload] = []
        kafka.gateway.produce_error = self._error_for
        self._reader = self.resources.enter_context(closing(KafkaConsumer(
            bootstrap_servers=f"{kafka.host}:{kafka.mock.port}", api_version=(0, 11), fetch_max_wait_ms=10,
            auto_offset_reset="earliest")))
        for topic in MAIN, OTHER, DOOMED:
            kafka.mock.call("topic_create", topic, 1, 1)
        self._reader.assign([TopicPartition(topic, 0) for topic in (MAIN, OTHER, DOOMED)])
        self.create_relay(server=self.create_server(protocol="kafka", **kafka.server_options()), routing_key="{headers.topic}")

    def _error_for(self, request: bytes) -> int:
        if any(len(topic).to_bytes(2) + topic.encode() + bytes(3) in request for topic in self._denied):
            return self.TOPIC_AUTHORIZATION_FAILED
        return self.MESSAGE_TOO_LARGE if b'"bad"' in request else 0

    def set_outage(self, is_out: bool) -> None:
        self._denied = self._denied | {MAIN} if is_out else self._denied - {MAIN}

    def repair(self) -> None:
        self._denied = set()

    def accepted(self) -> Iterable[Payload]:
        while batches := self._reader.poll(30):
            self._taken += [json.loads(record.value)["payload"] for batch in batches.values() for record in batch]
        return self._taken


class Redis(Breakable):
    """Redis refuses no entry for its content, so a bad event is one whose stream has no name, and doomed ones have their own."""
    outage_cause, event_cause = "NOPERM", "empty"

    def create(self) -> None:
        self._redis = self.resources.enter_context(closing(destinations.Redis(self.pg.directory)))
        self._redis.client.config_set("appendonly", "no")
        server = self.create_server(protocol="redis", **self._redis.server_options())
        self.create_relay(server=server, routing_key="{headers.good_route}")
        self.set_outage(False)

    def _allow(self, *patterns: str) -> None:
        self._redis.client.execute_command("ACL SETUSER", self._redis.user, "resetkeys", *[f"~{each}" for each in patterns])

    def set_outage(self, is_out: bool) -> None:
        self._allow(OTHER if is_out else "[^d]*")

    def repair(self) -> None:
        self._allow("*")

    def accepted(self) -> Iterable[Payload]:
        return [json.loads(record.body)["payload"] for route in (MAIN, OTHER, DOOMED) for record in self._redis.read(route)]


class OverHttp(Breakable):
    def listen(self) -> str:
        self._is_out = self._is_flaky = False
        self._passing = {"good"}
        self._failed_at: list[float] = []
        self.batches: list[list[Payload]] = []      # what it has accepted of each request
        receiver = self.resources.enter_context(closing(Receiver()))
        receiver.answer = self.answer
        return str(receiver.url)

    def answer(self, request: Request) -> object:
        raise NotImplementedError

    def refused_of(self, payloads: list[Payload]) -> list[Payload]:
        is_out = self._is_out or self._is_flaky and random.random() < 0.5
        refused = [each for each in payloads if each["fate"] not in self._passing or is_out and each["route"] == MAIN]
        if refused:
            self._failed_at.append(time.monotonic())
            time.sleep(any(each["fate"] == "slow" for each in refused))
        return refused

    def set_outage(self, is_out: bool) -> None:
        self._is_out = is_out

    def repair(self) -> None:
        self._is_flaky = False
        self._passing.add(DOOMED)

    def fail_at_random(self) -> None:
        self._is_flaky = True

    def accepted(self) -> Iterable[Payload]:
        return [each for batch in self.batches for each in batch]

    def failures(self) -> int:
        return len(self._failed_at)

    def slow_failures(self) -> int:
        return len({int(at) for at in self._failed_at})


class Sqs(OverHttp):
    """A script answers, because moto cannot fail single entries."""

    def create(self) -> None:
        self._url = self.listen()
        server = self.create_server("secret", protocol="sqs", region="eu-west-1", endpoint=self._url)
        self.create_relay(server=server, routing_key="{event_type}.fifo")

    def answer(self, request: Request) -> object:
        if "QueueName" in request.json:
            return 200, {}, json.dumps({"QueueUrl": f"{self._url}/1/{request.json['QueueName']}"}).encode()
        entries = {entry["Id"]: json.loads(entry["MessageBody"])["payload"] for entry in request.json["Entries"]}
        refused = self.refused_of(list(entries.values()))
        self.batches.append([each for each in entries.values() if each not in refused])
        error = {"Code": "InvalidParameterValue", "Message": CAUSE, "SenderFault": True}
        result = {"Successful": [{"Id": name} for name, each in entries.items() if each not in refused],
                  "Failed": [{"Id": name, **error} for name, each in entries.items() if each in refused]}
        return 200, {}, json.dumps(result).encode()


class Webhook(OverHttp):
    """The other route is a second webhook, which shares its worker."""
    status = 500
    options: dict[str, object] = {}

    def create(self) -> None:
        self.outage_cause = self.event_cause = f"status {self.status}"
        url = self.listen()
        for name, route in (NAME, MAIN), ("neighbor", OTHER):
            self.execute("SELECT outbox.create_webhook(%s, %s, %s)", name, url,
                         json.dumps(self.options | {"event_types": f"{route}*", "critical": True}))

    def answer(self, request: Request) -> object:
        payloads = [each["payload"] for each in (request.json if isinstance(request.json, list) else [request.json])]
        if self.refused_of(payloads):
            return self.status
        self.batches.append(payloads)
        return 200


class BatchWebhook(Webhook):
    options: dict[str, object] = {"body": "batch"}


class WithSwitch(Breakable):
    """A function decides by the table `switch` which events fail."""
    SWITCH = """
        CREATE TABLE switch AS SELECT 0.0 AS failing_share, ARRAY['good'] AS passing;
        CREATE FUNCTION fails(event jsonb) RETURNS boolean LANGUAGE sql
            RETURN (SELECT event -> 'payload' ->> 'fate' <> ALL (passing) OR random() < failing_share FROM switch);"""

    def set_outage(self, is_out: bool) -> None:
        self.execute("UPDATE switch SET failing_share = %s", int(is_out))

    def repair(self) -> None:
        self.execute("UPDATE switch SET failing_share = 0, passing = %s", ["good", DOOMED])

    def fail_at_random(self) -> None:
        self.execute("UPDATE switch SET failing_share = 0.5 WHERE failing_share = 0")


class WithFunction(WithSwitch):
    outage_cause = event_cause = "SQLSTATE P0001"       # monitoring hides the message, which could quote a row
    # A sequence counts the failures, because it is not rolled back.
    SCHEMA = WithSwitch.SWITCH + f"""
        CREATE TABLE handled (place bigserial, payload jsonb);
        CREATE SEQUENCE failures;
        CREATE FUNCTION handle(event jsonb) RETURNS void LANGUAGE plpgsql AS $$
        BEGIN
            IF fails(event) THEN
                PERFORM nextval('failures'), pg_sleep((event -> 'payload' ->> 'fate' = 'slow')::int);
                RAISE '{CAUSE}';
            END IF;
            INSERT INTO handled (payload) VALUES (event -> 'payload');
        END $$"""

    def accepted(self) -> Iterable[Payload]:
        payloads = [payload for payload, in self.execute("SELECT payload FROM handled ORDER BY place")]
        self.expect(len({(each["key"], each["n"]) for each in payloads}) == len(payloads), "an event took effect twice")
        return payloads

    def failures(self) -> int:
        return int(self.value("SELECT last_value * is_called::int FROM failures"))


class Handler(WithFunction):
    def create(self) -> None:
        self.execute(self.SCHEMA)
        self.create_relay(handler="public.handle")


class Consumer(WithFunction):
    """Its client calls the handler's function, and connects again after a restart."""
    outage_cause = event_cause = "SQLSTATE 38000"
    RECEIVE = "SELECT event_id, jsonb_build_object('payload', payload)::text FROM outbox.receive(%s, wait => '1 s')"

    def create(self) -> None:
        self.execute(self.SCHEMA)
        self.create_relay(consumer="postgres")
        self._stop = threading.Event()
        client = threading.Thread(target=self._run_client, daemon=True)
        client.start()
        self.resources.callback(client.join)
        self.resources.callback(self._stop.set)

    def _run_client(self) -> None:
        while not self._stop.wait(0.1):
            with suppress(psycopg.OperationalError), closing(self.pg.connect(self.database, autocommit=False)) as session:
                while not self._stop.is_set():
                    self._handle_batch(session)
                    session.commit()

    def _handle_batch(self, session: psycopg.Connection[Any]) -> None:
        handled = []
        for event_id, event in session.execute(self.RECEIVE, (NAME,)).fetchall():
            try:
                with session.transaction():
                    session.execute("SELECT handle(%s)", (event,))
            except psycopg.errors.RaiseException as error:
                session.execute("SELECT outbox.ack_events(%s, %s, %s, %s)", (NAME, handled, event_id, error.diag.message_primary))
                return
            handled.append(event_id)
        session.execute("SELECT outbox.ack_events(%s, %s)", (NAME, handled))


class Inbox(WithFunction):
    """Another producer fills its queue."""
    expiration: str | None = None

    def create(self) -> None:
        self.execute(self.SCHEMA)
        self._queue = self.broker.declare(self.database, exchange=None)
        self.resources.callback(self.broker.delete, queues=[self._queue])
        self._channel = self.resources.enter_context(self.broker.connect()).channel()
        self.execute("SELECT outbox.create_inbox(%s, %s)", NAME, json.dumps({"queue": self._queue, "handler": "public.handle"}))

    def send(self, payloads: list[Payload]) -> None:
        for each in payloads:
            self._channel.basic_publish("", self._queue, json.dumps(each), pika.BasicProperties(
                message_id=str(uuid.uuid4()), expiration=self.expiration, type=each["type"],
                headers={"entity-type": "thing", "entity-id": each["key"], "workspace-id": each["tenant"]}))


class Transform(WithSwitch, RabbitMQ):
    """The broker is healthy. A slow call ends at the default transform_timeout."""
    outage_cause, event_cause = "SQLSTATE P0001", "transform failed"
    SCHEMA = WithSwitch.SWITCH + f"""
        CREATE FUNCTION shape(event jsonb, destination text) RETURNS jsonb LANGUAGE plpgsql AS $$
        BEGIN
            IF fails(event) THEN
                RAISE LOG 'shape() refuses';
                PERFORM pg_sleep((event -> 'payload' ->> 'fate' = 'slow')::int);
                RAISE '{CAUSE}';
            END IF;
            RETURN event;
        END $$"""

    def create_relay(self, **options: object) -> None:
        self.execute(self.SCHEMA)
        super().create_relay(transform="public.shape", **options)
        RabbitMQ.repair(self)

    def failures(self) -> int:
        """A transform cannot write, not even to a sequence."""
        return int(self.pg.log_text().count("shape() refuses"))


KINDS: dict[str, type[Breakable]] = {
    "RabbitMQ": RabbitMQ, "Kafka": Kafka, "Redis": Redis, "SQS": Sqs, "webhook": Webhook, "batch webhook": BatchWebhook,
    "handler": Handler, "consumer": Consumer, "inbox": Inbox, "transform": Transform}
