"""Derived and registered schemas, judged by python-jsonschema, Ajv and the AsyncAPI parser."""

import json

import psycopg
import pytest
from jsonschema import Draft7Validator, Draft202012Validator

from harness import handlers, node, roles, schemas, tracker
from harness.consumer import messages
from harness.receiver import create_webhook

ORDER = {"$defs": {"item": {"type": "object", "required": ["sku"], "properties": {"sku": {"type": "string"}}}},
         "type": "object", "properties": {"items": {"type": "array", "items": {"$ref": "#/$defs/item"}}}}
DRAFT_07 = "http://json-schema.org/draft-07/schema#"
DRAFT_2020 = "https://json-schema.org/draft/2020-12/schema"

CHECK = """async ([document, channel, bodies]) => {
    const { diagnostics, document: parsed } = await new (require("@asyncapi/parser").Parser)().parse(document)
    const ajv = require("ajv-formats")(new (require("ajv"))({ strict: false }))
    const payload = parsed?.channels().get(channel).messages()[0].payload().json()
    return [diagnostics.filter(each => each.severity === 0), parsed && bodies.map(body => ajv.validate(payload, body))] }"""


def register(pg, schema, event_type="t"):
    return pg.value("SELECT outbox.register_schema(%s, %s)", (event_type, json.dumps(schema)))


def accepts(session, payload):
    try:
        session.execute("SELECT outbox.emit('t', %s)", (json.dumps(payload),))
    except psycopg.errors.CheckViolation:
        return False
    return True


def test_a_wrong_type_or_a_missing_column_does_not_validate(make_server, note):
    pg = tracker.install(make_server(installed=True).start())
    pg.execute("INSERT INTO issues (name) VALUES ('a');"
               " INSERT INTO issue_assignees (issue_id, assignee_id) SELECT id, id FROM issues")
    damaged = 0
    for event_type, payload in pg.execute("SELECT event_type, payload FROM outbox.event"):
        checker, data = schemas.validator(pg, event_type), payload["data"]
        checker.validate(payload)
        for column in data:
            assert not checker.is_valid(payload | {"data": data | {column: {}}}), column
            assert not checker.is_valid(payload | {"data": {name: data[name] for name in data if name != column}}), column
            damaged += 2
    note(f"{damaged} damaged payloads rejected")
    assert damaged > 40
    assert node.call(CHECK, [pg.value("SELECT outbox.asyncapi()"), "epic.created", [{}]]) == [[], [False]]


@pytest.mark.core
def test_masked_oversized_and_truncate_events_validate(brokerless):
    brokerless.set(outbox_relay__mask_salt="salt")
    brokerless.execute("""
        CREATE TABLE t (id bigint PRIMARY KEY, a int NOT NULL, b int, c int, body text, d int);
        SELECT outbox.track('t', '{"mask": {"a": "null", "b": "redact", "c": "sha256"}, "numbers": "string",
                                   "max_event_size": 500, "enrich": {"next": "$1.id + 1"},
                                   "exclude": ["d"], "watch": ["a", "d"], "excluded_changes": true}');
        INSERT INTO t VALUES (1, 1, 1, NULL, ''), (2, 1, 1, 1, repeat('x', 1000));
        UPDATE t SET a = 2, b = 2, c = 2, d = 2;
        TRUNCATE t""")
    assert schemas.validate_log(brokerless) == 5


@pytest.mark.parametrize("options", [{"routing_key": "{entity_type}.all"}, {"body": "batch"}, {"body": "cloudevents"},
                                     {"body": " Celery", "task": "a"}], ids=str)
def test_the_asyncapi_document_describes_what_the_queue_receives(stage, options):
    pg = stage.pg
    register(pg, ORDER | {"discriminator": {"propertyName": "kind"}}, "order/paid é")
    pg.execute("SELECT outbox.alter_relay('default', %s)",
               (json.dumps(options | {"event_types": "!*.deleted", "exchange": "outbox"}),))
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, at timestamptz, until timestamptz); SELECT outbox.track('t');"
               " INSERT INTO t VALUES (1, now(), 'infinity')")
    with messages(stage.broker, stage.queue) as reader:
        message = next(reader)
    body, document = message.body, pg.value("SELECT outbox.asyncapi()")
    assert document["channels"]["t.created"]["address"] == message.routing_key
    assert len(document["channels"]) == 5 and "t.deleted" not in document["channels"]
    bodies = [json.loads(body), json.loads(body.replace(b"infinity", b"never"))]
    assert node.call(CHECK, [document, "t.created", bodies]) == [[], [True, False]]


def test_the_asyncapi_document_describes_handlers_and_webhooks(brokerless, receiver):
    pg = brokerless
    pg.execute(handlers.SCHEMA + "CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')")
    handlers.create_relay(pg)
    for body in ("payload", "cloudevents"):
        create_webhook(pg, receiver, body, body=body)
    pg.execute("INSERT INTO t VALUES (1)")
    handlers.wait_calls(pg, 1)
    bodies = [pg.value("SELECT event FROM app.handled"), *(json.loads(request.body) for request in receiver.wait(2))]
    for relay, valid in (("audit", [True, False, False]), ("outbox.webhooks", [False, True, True])):
        document = pg.value("SELECT outbox.asyncapi(%s)", (relay,))
        assert document["channels"]["t.created"]["address"] is None
        assert node.call(CHECK, [document, "t.created", bodies]) == [[], valid]


def test_a_broken_rule_leaves_the_rest_of_the_asyncapi_document(with_roles):
    pg = with_roles
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE broken (id int PRIMARY KEY); CREATE TABLE gone ();
                  SELECT outbox.track('t'), outbox.track('broken', '{"enrich": {"n": "SELECT count(*) FROM gone"}}');
                  DROP TABLE gone""")
    assert roles.warnings(pg, "postgres", "SELECT outbox.asyncapi('sink')") == [
        "the events of table public.broken are not described"]
    found = pg.value("SELECT outbox.asyncapi('sink') #> '{components, schemas}'")
    assert "id" in found["t.created"]["properties"]["data"]["properties"] and "properties" not in found["broken.created"]


@pytest.mark.core
def test_emit_agrees_with_an_independent_validator(brokerless):
    values = [None, True, 0, 1, 1.0, 2.5, 10, "", "5", "ab", "éé", "true", [], [1], [1, 1], [1, "a"], [1, "1"], {},
              {"a": 1}, {"a": "x", "b": None}, {"pattern": 1}, {"items": [{"sku": "a"}]}, {"items": [{}]}]
    cases = [{"type": name} for name in ("null", "boolean", "integer", "number", "string", "array", "object")] + [
        ORDER, {"minimum": 6}, {"exclusiveMaximum": 1}, {"multipleOf": 2}, {"minLength": 2}, {"maxLength": 1},
        {"pattern": r"^(?!a)\d|é{2}"}, {"enum": [1, "5", None]}, {"const": "true"}, {"const": []}, {"minItems": 1},
        {"uniqueItems": True}, {"contains": {"type": "string"}}, {"items": [{"type": "integer"}], "additionalItems": False},
        {"required": ["a"]}, {"minProperties": 1}, {"properties": {"pattern": False}}, {"propertyNames": {"pattern": "^a"}},
        {"properties": {"a": True}, "additionalProperties": False}, {"dependencies": {"a": ["b"]}},
        {"oneOf": [{"type": "integer"}, {"minimum": 2}]}, {"not": {"type": "string"}}, {"pattern": r"\bab\b|\\b"},
        {"definitions": {"O<s>": {"type": "string"}}, "items": {"$ref": "#/definitions/O%3Cs%3E"}},
        {"if": {"type": "string"}, "then": {"minLength": 1}, "else": {"allOf": [{"maximum": 1}], "minimum": 1}}]
    differences = []
    with brokerless.connect() as session:
        for schema in cases:
            register(brokerless, schema)
            differences += [(schema, value) for value in values
                            if accepts(session, value) != Draft7Validator(schema).is_valid(value)]
    assert differences == []
    register(brokerless, {"multipleOf": 0.01})
    assert [accepts(brokerless, price) for price in (19.99, 1234567.07, 19.995)] == [True, True, False]


def test_emit_enforces_what_zod_and_pydantic_write(brokerless):
    name = {"$defs": {"name": {"type": "string"}}}
    tree = {"$defs": {"Node": {"type": "object", "required": ["n"], "additionalProperties": False, "properties": {
        "n": {"type": "integer"}, "children": {"type": "array", "items": {"$ref": "#/$defs/Node"}}}}}, "$ref": "#/$defs/Node"}
    values = ["abc", "abcd", 1, [], ["a", 1], [1, "a"], ["a", 1, 2], ["a", 1, "b"], {"n": 1}, {"x_a": "s"}, {"x_a": 1, "n": 2},
              {"n": 1, "children": [{"n": 2, "children": [{"n": 3}]}]}, {"n": 1, "children": [{"n": 2, "children": [{}]}]}]
    cases = [name | {"$schema": DRAFT_2020, "$ref": "#/$defs/name", "maxLength": 3},
             name | {"$ref": "#/$defs/name", "maxLength": 3},
             {"type": "array", "prefixItems": [{"type": "string"}, {"type": "integer"}], "minItems": 2, "maxItems": 2},
             {"$schema": DRAFT_2020, "prefixItems": [{"type": "string"}], "items": {"type": "integer"}},
             {"patternProperties": {"^x_": {"type": "string"}}, "additionalProperties": False}, tree,
             {"$schema": DRAFT_2020, "properties": {"children": {"items": {"$ref": "#"}}}, "required": ["n"]},
             {"allOf": [{"properties": {"n": True}}], "unevaluatedProperties": False}, {"dependentRequired": {"x_a": ["n"]}},
             {"contains": {"type": "string"}, "minContains": 2}]
    with brokerless.connect() as session:
        for schema in cases:
            register(brokerless, schema)
            expected = [Draft202012Validator(schema).is_valid(value) for value in values]
            assert [accepts(session, value) for value in values] == expected, schema
            document = brokerless.value("SELECT outbox.embed_schema(outbox.event_schema('t'), '')")
            assert all(Draft7Validator(document).is_valid(value) for value, valid in zip(values, expected) if valid), schema
    ignored = {"definitions": {"name": {}}, "$ref": "#/definitions/name", "maxLength": 3}
    assert roles.warnings(brokerless, "postgres", "SELECT outbox.register_schema('t', %s)", (json.dumps(ignored),)) == [
        'draft-07 ignores the keywords beside "$ref"']


def test_patterns_mean_what_they_do_in_javascript(brokerless):
    patterns = [r"^.$", r"^\s+$", r"^[^\s]\S$", r"^\x41B$", r"^(?<year>\d{2})-\1$", r"^[.\]]+$", r"(?<!a)b\b", r"^[\w-.]+$"]
    texts = ["\n", "é", "\u00a0 ", "a\u00a0", "AB", "12-12", "].", "ab", "b!", "a\n"]
    expected = node.call("([patterns, texts]) => patterns.map(p => texts.map(t => new RegExp(p).test(t)))", [patterns, texts])
    with brokerless.connect() as session:
        for pattern, matches in zip(patterns, expected):
            register(brokerless, {"pattern": pattern})
            assert [accepts(session, text) for text in texts] == matches, pattern


def test_a_schema_that_an_earlier_version_accepted_still_loads(brokerless):
    stored = {"$schema": DRAFT_2020, "$defs": {"name": {"type": "string"}}, "$ref": "#/$defs/name", "pattern": r"\p{L}"}
    brokerless.execute("INSERT INTO outbox.schema_history VALUES ('emit', 't', 1, NULL, '{}', %s)", (json.dumps(stored),))
    with brokerless.connect() as session:
        assert [accepts(session, value) for value in ("a", 1)] == [True, False]


def test_work_is_bounded(brokerless):
    with brokerless.connect() as session:
        register(brokerless, {"uniqueItems": True})
        long_arrays = [[0] * 1000 + [i] for i in range(1000)]
        assert [accepts(session, long_arrays), accepts(session, long_arrays + long_arrays[:1])] == [True, False]
        register(brokerless, {"items": {"allOf": [{"$ref": "#"}] * 2}})
        with pytest.raises(psycopg.errors.CheckViolation, match="50 million steps"):
            session.execute("SELECT outbox.emit('t', %s)", ("[" * 40 + ",".join("0" * 1000) + "]" * 40,))


def test_limits_are_errors_and_validation_can_be_cancelled(brokerless):
    doubling = {str(i): {"allOf": [{"$ref": f"#/{i + 1}"}] * 2} for i in range(28)} | {"28": {}, "$ref": "#/0"}
    for schema, message in [({"$ref": "#"}, "recursive"), (doubling, "a million"), ({"$ref": "other.json"}, "same schema"),
                            ({"title": "x" * 300_000}, "256 kB"), ({"pattern": "("}, "regular expression"),
                            ({"type": "text"}, "invalid schema"), ({"$dynamicRef": "#a"}, "not supported"),
                            ({"$schema": DRAFT_07, "prefixItems": []}, "2020-12"), ({"$schema": "urn:own"}, "must name")]:
        with pytest.raises(psycopg.DataError, match=message):
            register(brokerless, schema)
    register(brokerless, {"pattern": "^(a|b)*$", "items": {"allOf": [{"minimum": 0}] * 5000}})
    with brokerless.connect() as session:
        payloads = "a" * 1_000_000, "a" * 5_000_000, json.loads("[" * 100 + "]" * 100), 10 ** 400
        assert [accepts(session, payload) for payload in payloads] == [True, False, False, False]
        session.execute("SET statement_timeout = '100ms'")
        with pytest.raises(psycopg.errors.QueryCanceled):
            accepts(session, [0] * 100_000)


def test_the_history_survives_a_parallel_restore(brokerless):
    pg = brokerless
    register(pg, ORDER)
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t', '{"contract": "compatible"}');
                  ALTER TABLE t ADD a int""")
    pg.execute("CREATE DATABASE copy")
    dump = str(pg.directory / "dump")
    pg.run_client("pg_dump", "-Fc", "-f", dump)
    pg.run_client("pg_restore", "-j4", "-d", "copy", dump)
    assert pg.execute("TABLE outbox.schema_history", dbname="copy") == pg.execute("TABLE outbox.schema_history")
    with pg.connect("copy") as session:
        session.execute("INSERT INTO t VALUES (1); ALTER TABLE t ADD b int; INSERT INTO t VALUES (2)")
        assert session.execute("SELECT schema_version FROM outbox.event ORDER BY id").fetchall() == [("2",), ("3",)]
        assert not accepts(session, {"items": 1})
