"""The template field {ordering_key}, and the option "header_templates" of a relay."""

import json

import psycopg
import pytest

from harness.consumer import read_queue
from harness.parked import alter, wait_parked
from harness.receiver import create_webhook


@pytest.mark.core
def test_the_ordering_key_field_has_a_short_value_for_every_event(stage, receiver):
    stage.pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")
    alter(stage, '{"routing_key": "{ordering_key}"}')
    create_webhook(stage.pg, receiver, "w", requests={"t": "PUT /{ordering_key}"}, header_templates={"key": "{ordering_key}"})
    expected = {}
    for entity_id, key, field in [("7", None, "7"), ("8", "7", "7"), (None, "7", "7"), (None, None, None),
                                  ("x" * 128, None, "x" * 128), ("9", "x" * 300, "hash-16685238068934366549")]:
        event_id = stage.pg.value("SELECT outbox.emit('t', '{}', 'thing', %s, ordering_key => %s)::text", (entity_id, key))
        expected[event_id] = field or event_id
    assert {message.event_id: message.routing_key for message in stage.read()[1]} == expected
    assert {request.json["event_id"]: (request.path, request.headers["key"]) for request in receiver.wait(len(expected))} == {
        event_id: (f"/w/{field}", field) for event_id, field in expected.items()}


def test_a_retry_has_the_current_headers_beside_the_transformed_body(stage):
    pg = stage.pg
    pg.execute("CREATE FUNCTION shape(jsonb, text) RETURNS text RETURN ($1 ->> 'event_type')::int")
    alter(stage, '{"transform": "shape", "transform_timeout": "5s", "header_templates": {"Old": "old"}}')
    event_id = pg.value("SELECT outbox.emit('é t', '{}', 'thing', repeat('x', 3000), headers => %s)::text",
                        (json.dumps({"Kind": "own", "Empty": "own", "tag": "\x01"}),))
    wait_parked(stage, 1)
    stage.pause()
    alter(stage, json.dumps({"header_templates": {
        "Kind": "{event_type}", "Empty": "{project_id}", "Long": "{entity_id}", "Id": "{headers.tag}{delivery_id}", "N": 1,
        "Content-Type": "text/plain"}}))
    exported = pg.value("SELECT outbox.export_config()::text")
    alter(stage, '{"header_templates": null}')
    pg.execute("SELECT outbox.apply_config(%s)", (exported,))
    pg.execute("CREATE OR REPLACE FUNCTION shape(jsonb, text) RETURNS text RETURN 'plain';"
               " SELECT outbox.resume_destination('relay', 'default')")
    message, = stage.read()[1]
    assert (message.body, message.properties.content_type) == (b"plain", "text/plain")
    assert {name: value for name, value in message.headers.items() if name[0].isupper()} == {
        "Kind": "é t", "Id": "\x01" + event_id, "N": "1"}
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')")
    assert pg.value("SELECT outbox.asyncapi() #>> '{channels, t.created, messages, t.created, contentType}'") == "text/plain"


@pytest.mark.server(connected=False)
def test_only_events_with_equal_headers_share_a_batch(stage):
    alter(stage, '{"body": "batch", "linger": 100, "header_templates": {"a": "{headers.a}", "b": "{headers.b}"}}')
    for key, headers in ("1", {"a": "x"}), ("2", {"b": "x"}), ("3", {"a": "x"}), ("1", {"a": "y"}), ("4", {}):
        stage.pg.execute("SELECT outbox.emit('t', '{}', 'thing', %s, headers => %s)", (key, json.dumps(headers)))
    stage.connect_broker()
    stage.wait_settled()
    assert sorted((message.headers.get("a", ""), message.headers.get("b", ""), [event["entity_id"] for event in message.envelope])
                  for message in read_queue(stage.broker, stage.queue, ())) == [
        ("", "", ["4"]), ("", "x", ["2"]), ("x", "", ["1", "3"]), ("y", "", ["1"])]


def test_headers_that_cannot_arrive_are_refused(brokerless):
    brokerless.execute("CREATE SERVER r FOREIGN DATA WRAPPER outbox_relay OPTIONS (protocol 'redis', host '127.0.0.1', port '1')")
    celery = {"body": "celery", "task": "t"}
    for headers, others, reason in [
            *(({name: "x"}, {}, "is reserved") for name in ("outbox-id", "entity-id", "cloudEvents_id", "CC", "x-death")),
            *(({name: "x"}, {"server": "r"}, "protocol redis") for name in ("id", "type", "body", "ce_id")),
            ({"a b": "x"}, {}, "invalid header name"), ({"a" * 129: "x"}, {}, "too long"), ({"a": "x" * 2049}, {}, "too long"),
            ({"a": "{nothing}"}, {}, "unknown field"), ({"content_type": "a/b"}, {}, "would not set"),
            ({"Content-Type": "{event_type}"}, {}, "invalid value"), ({"Content-Type": "x" * 256}, {}, "invalid value"),
            ({"Content-Type": "a/b", "content-type": "a/c"}, {}, "set twice"), ({"Content-Type": "a/b"}, celery, "celery"),
            ({"eta": "x"}, celery, "celery"), ({"a": "{delivery_id}"}, {"body": "batch"}, "batch"),
            ({"a": "x"}, {"consumer": "postgres"}, "with a consumer")]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=reason) as error:
            brokerless.execute("SELECT outbox.create_relay('r', %s)", (json.dumps({"header_templates": headers} | others),))
        assert error.value.diag.message_hint
