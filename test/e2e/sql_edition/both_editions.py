"""Mistakes of users, which the extension and the SQL edition report alike."""

import json

import pytest

from harness import sql_edition

TABLE = """CREATE TABLE t (id serial PRIMARY KEY); SELECT outbox.track('t'); INSERT INTO t DEFAULT VALUES;"""
INSTALLATIONS = {"extension": "CREATE EXTENSION outbox_relay; SELECT outbox.create_relay('search');", "sql": sql_edition.SCRIPT}
# Strings that are the text of an object or a list of objects, and strings that only resemble one.
ENCODED = ['{"a": 1}', json.dumps({"a": [1]}, indent=2) + "\n", '[{"a":1}]', "{}"]
PLAIN = ["text", "", "{name}", '{"a": 1', "[1]", '"', "{"]


@pytest.fixture(params=INSTALLATIONS)
def edition(request):
    return request.param


@pytest.fixture
def pg(make_server):
    return make_server(outbox_relay__databases="none").start()


def test_a_dump_of_the_data_names_the_option_that_lets_it_load(pg, edition):
    def load(*options):
        pg.run_client("pg_dump", "--data-only", "-f", pg.directory / "data.sql", *options, dbname="live")
        pg.psql("-1", "-f", pg.directory / "data.sql", dbname="test")

    for name in "live", "test":
        pg.execute(f"CREATE DATABASE {name}")
        pg.execute(f"{INSTALLATIONS[edition]} {TABLE} DELETE FROM t", dbname=name)
    pg.execute("INSERT INTO t VALUES (7)", dbname="live")
    for options in [], ["--inserts"]:
        with pytest.raises(RuntimeError, match="(?s)ERROR: +duplicate key.*-N outbox"):
            load(*options)
    load("-N", "outbox")
    assert pg.execute("SELECT entity_id FROM outbox.event ORDER BY id", dbname="test") == [("1",), ("1",), ("7",)]
    with pytest.raises(RuntimeError, match="t_pkey") as error:
        load("-N", "outbox", "--inserts")
    assert "HINT" not in str(error.value)


def test_a_payload_that_was_encoded_twice_is_stored_with_one_warning_per_transaction(pg, edition):
    pg.execute(INSTALLATIONS[edition])
    with pg.connect() as session:
        warnings = sql_edition.warnings_of(session)
        for text in ENCODED + PLAIN:
            warnings.clear()
            session.execute("SELECT outbox.emit('a.b', %s) FROM generate_series(1, 2)", (json.dumps(text),))
            assert warnings == ['payload of event "a.b" is a string that contains JSON'] * (text in ENCODED), text
        session.execute("""SELECT outbox.emit('a.b', '{"a": "{}"}'), outbox.emit('a.b', '["{}"]')""")
        assert warnings == []
        if edition == "extension":
            session.execute("""SELECT outbox.schedule('key', now() + '1 day', 'a.b', '"{}"')""")
            assert len(warnings) == 1
    assert pg.value("SELECT json_agg(payload ORDER BY id) FROM outbox.event")[:-2:2] == ENCODED + PLAIN
