"""The template field {ordering_key}."""

from harness.parked import alter
from harness.receiver import create_webhook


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
