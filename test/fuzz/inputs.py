"""Mutated inbox messages, credentials files and JSON schemas, which only a server can parse."""

import gzip
import json

import pika
import psycopg
import pytest

from harness import processes
from harness.handlers import wait_inbox

from fuzzing import expected, mutate

pytestmark = pytest.mark.timeout(0)     # FUZZ_SECONDS decides the duration

ENVELOPE = {"event_id": "1", "event_type": "t", "entity_type": "e", "entity_id": "7", "payload": {"a": [1, 2.5, "é"]}}
BODIES = [ENVELOPE, [ENVELOPE, ENVELOPE], [[ENVELOPE], {}, {}], {"order": {"id": 1}},
          {"specversion": "1.0", "id": "1", "source": "s", "type": "t", "data": {}}]
HEADERS = {"outbox-depth": "1", "outbox-key-hash": "5", "outbox-batch": "2", "outbox-id": "9", "created-at": "1700000000000"}
CREDENTIALS = ["user\nhunter2\n", "RABBITMQ_USER=user\nRABBITMQ_PASSWORD='hunter2'\n", '{"user": "user", "password": "hunter2"}']
SCHEMA = {"$id": "http://a/b", "$defs": {"n": {"$anchor": "n", "pattern": r"^\s[a-z.]\x41$", "items": {"$ref": "#n"}}},
          "properties": {"a": {"$ref": "b#/$defs/n", "maxLength": 3}}, "patternProperties": {"^x": {"multipleOf": 0.1}},
          "oneOf": [{"required": ["a"]}, {"prefixItems": [True], "contains": {}}], "unevaluatedProperties": False}


def test_any_message_becomes_events_or_a_dead_letter(server, broker, fuzzing, note):
    rng, count = fuzzing.rng, 0
    server.set(outbox_relay__amqp_url=broker.url())
    server.execute("CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS ''")
    with broker.connect() as connection:
        channel = connection.channel()
        channel.queue_declare("fuzzed", durable=True)
        server.execute("""SELECT outbox.create_inbox('in', '{"queue": "fuzzed", "handler": "handle", "id_path": "order.id"}')""")
        while fuzzing.goes_on():
            body = json.dumps(rng.choice(BODIES))
            body = bytearray(rng.choice((bytes, gzip.compress))(rng.choice((body, mutate(rng, body))).encode()))
            if body and rng.random() < 0.3:
                body[rng.randrange(len(body))] = rng.randrange(256)
            headers = {name: mutate(rng, value)[:10_000] for name, value in HEADERS.items() if rng.random() < 0.3}
            fuzzing.say((body, headers))
            channel.basic_publish("", "fuzzed", bytes(body), pika.BasicProperties(message_id=str(count), headers=headers))
            count += 1
            if count % 100 == 0:
                wait_inbox(server, f"received = {count}")
        channel.queue_delete("fuzzed")
    note(f"seed {fuzzing.seed}: {count} messages")


def test_no_error_quotes_a_credentials_file(server, fuzzing, note):
    path, count = server.directory / "credentials", 0
    path.touch(0o600)
    processes.own(path)
    server.set(outbox_relay__credentials_file=path, outbox_relay__amqp_url=f"amqp://127.0.0.1:{processes.free_port()}")
    server.restart()
    with server.connect() as session:
        while fuzzing.goes_on():
            fuzzing.say(mutate(fuzzing.rng, fuzzing.rng.choice(CREDENTIALS)))
            path.write_text(fuzzing.last, encoding="utf-8")
            try:
                session.execute("SELECT outbox.declare_queue('default', 'q')")
            except psycopg.Error as error:
                assert "hunter2" not in str(error) and error.sqlstate not in (None, "XX000"), (fuzzing.last, error)
                count += 1
    note(f"seed {fuzzing.seed}: {count} files")


def test_any_schema_is_enforced_or_refused(server, fuzzing, note):
    count = 0
    with server.connect() as session:
        while fuzzing.goes_on():
            fuzzing.say(mutate(fuzzing.rng, json.dumps(SCHEMA)))
            try:
                with session.transaction(force_rollback=True):
                    session.execute("SELECT outbox.register_schema('t', %s)", (fuzzing.last,))
                    count += 1
                    session.execute("""SELECT outbox.emit('t', '{"a": [["x"], " aA"], "x1": 0.3}')""")
            except psycopg.Error as error:
                expected(error, fuzzing.last)
    note(f"seed {fuzzing.seed}: {count} schemas accepted")
