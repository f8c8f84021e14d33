"""A small schema or payload cannot make validation take much memory, or outlast statement_timeout."""

import json
import time

import psycopg
import pytest

from harness.memory import PeakMemory

REGISTER = "SELECT outbox.register_schema('t', %s)"
EMIT = "SELECT outbox.emit('t', %s)"
LITTLE_MEMORY = 100 * 2 ** 20


def chain(each, last, length=25):
    """Applies `each` to the same value at every link, and then `last`."""
    links = {str(i): {"allOf": [each, {"$ref": f"#/$defs/{i + 1}"}]} for i in range(length)}
    return {"$defs": links | {str(length): last}, "$ref": "#/$defs/0"}


def test_a_schema_that_would_grow_is_refused_in_little_memory(brokerless):
    with brokerless.connect() as session:
        memory = PeakMemory(session.info.backend_pid)
        for schema, reason in [('{"enum": [' + ",".join(["1e131000"] * 1000) + "]}", "256 kB"),
                               (json.dumps({"$id": "urn:" + "x" * 100_000, "allOf": [{}] * 2000}), "1024 bytes"),
                               (json.dumps({"$id": "a/" * 400 + "a", "not": {"$id": "b/" * 400}}), "1024 bytes")]:
            with pytest.raises(psycopg.errors.InvalidParameterValue, match=f"(?s){reason}.*HINT"):
                session.execute(REGISTER, (schema,))
        assert memory.finish() < LITTLE_MEMORY


def test_a_stored_schema_with_a_long_id_still_validates_in_little_memory(brokerless):
    stored = {"$id": "urn:" + "x" * 100_000, "allOf": [{}] * 2000, "$defs": {"n": {"type": "number"}}, "$ref": "#/$defs/n"}
    brokerless.execute("INSERT INTO outbox.schema_history VALUES ('emit', 't', 1, NULL, '{}', %s)", (json.dumps(stored),))
    with brokerless.connect() as session:
        memory = PeakMemory(session.info.backend_pid)
        with pytest.raises(psycopg.errors.CheckViolation):
            session.execute(EMIT, ("true",))
        assert memory.finish() < LITTLE_MEMORY


def test_nested_subschemas_do_not_multiply_the_memory_of_a_payload(brokerless):
    with brokerless.connect() as session:
        memory = PeakMemory(session.info.backend_pid)
        session.execute(REGISTER, (json.dumps(chain({"items": True}, {}) | {"unevaluatedItems": False}),))
        session.execute(EMIT, (json.dumps([0] * 150_000),))
        session.execute(REGISTER, (json.dumps(chain({}, {"type": "object", "additionalProperties": {"$ref": "#"}})),))
        with pytest.raises(psycopg.errors.CheckViolation, match=r"at /ké{99}\.\.\./a/a/a"):
            session.execute(EMIT, ('{"k' + "é" * 200_000 + '":' + '{"a":' * 10 + "1" + "}" * 11,))
        assert memory.finish() < LITTLE_MEMORY


@pytest.mark.deadline
def test_slow_schemas_end_with_statement_timeout(brokerless):
    many_ids = {"$id": "http://example.com/" + "x/" * 490, "allOf": [{"$id": "a"}] * 17_000}
    with brokerless.connect() as session:
        session.execute("SET statement_timeout = '100ms'")
        for statement, argument in [(REGISTER, json.dumps(many_ids)), (REGISTER, json.dumps({"pattern": "[" + "[:" * 50_000}))]:
            began = time.monotonic()
            with pytest.raises((psycopg.errors.QueryCanceled, psycopg.errors.InvalidParameterValue)):
                session.execute(statement, (argument,))
            assert time.monotonic() - began < 1, argument[:30]
