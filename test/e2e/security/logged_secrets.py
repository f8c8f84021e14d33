"""At PostgreSQL's default settings, a call that fails or warns leaves no secret in the server's log."""

import json

import psycopg
import pytest
from psycopg.sql import quote

from harness import releases
from harness.sql_edition import pull_entry

URL = "http://127.0.0.1:1/hunter2"
GOOD = {"secret": "hunter2", "headers": {"Authorization": "Bearer hunter2"}}
OAUTH = {"token_url": URL, "client_id": "id", "client_secret": "hunter2"}
MISTAKES = [{"timeot": 1}, {"secret": "hunter2\n"}, {"secret": ["hunter2"]}, {"headers": "Bearer hunter2"}, {"auth": "hunter2"},
            {"headers": {"Authorization": "hunter2\n"}}, {"headers": {"Authorization": ["hunter2"]}}, {"auth": OAUTH},
            {"headers": ["Authorization: hunter2"]}, {"headers": {"Authorization: Bearer hunter2": ""}},
            {"auth": OAUTH | {"client_secret": ["hunter2"]}}, {"auth": {"certificate": "hunter2", "key": "hunter2"}},
            {"transform": "missing"}, {"transform": "a b"}, {"transform": "missing", "role": "nobody"}]
WRAPPERS = """
    CREATE FUNCTION run(statement text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE statement; END';
    CREATE FUNCTION subscribe(url text) RETURNS jsonb RETURN outbox.create_webhook('a', url);
    CREATE FUNCTION move(url text) RETURNS jsonb LANGUAGE plpgsql
        AS $$ BEGIN RETURN outbox.alter_webhook('missing', jsonb_build_object('url', url)); END $$;
    CREATE FUNCTION set_up(config jsonb) RETURNS bigint RETURN (SELECT count(*) FROM outbox.apply_config(config));
    CREATE SERVER mq FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1', port '1')"""


def failing_calls():
    """Each is a statement with its parameters."""
    for options in (GOOD | mistake for mistake in MISTAKES):
        yield "SELECT outbox.create_webhook('b', %s, %s)", (URL, json.dumps(options))
        yield "SELECT outbox.alter_webhook('a', %s)", (json.dumps(options),)
        yield "SELECT outbox.apply_config(%s)", (json.dumps({"webhooks": {"b": options | {"url": URL}}}),)
    yield "SELECT outbox.create_webhook('b', %s)", ("ftp://hunter2",)
    yield "SELECT outbox.create_webhook(NULL, %s)", (URL,)
    yield "SELECT outbox.alter_webhook('a', %s)", (json.dumps({"secret": "hunter2-next", "overlap": "soon"}),)
    yield "SELECT outbox.track('pg_class'), outbox.create_webhook('b', %s)", (URL,)
    yield "SELECT outbox.archive_to(%s)", (json.dumps({"command": "upload hunter2", "other": 1}),)
    yield "SELECT outbox.create_relay('r', %s)", ('{"url": "amqp://a:hunter2@127.0.0.1"}',)
    yield "SELECT subscribe(%s)", (URL,)
    yield "SELECT move(%s)", (URL,)
    for config in ({"hooks": GOOD}, {"webhooks": {"a": GOOD | {"old_secret": "hunter2", "old_secret_until": "never"}}},
                   {"pulls": {"app": pull_entry(1, connection={"hots": "x"})}}, {"pulls": {"app": pull_entry(1)}}):
        yield "SELECT set_up(%s)", (json.dumps(config),)
    yield "CREATE USER /* of all */ MAPPING FOR PUBLIC SERVER mq OPTIONS (usr 'a', password 'hunter2')", ()
    yield "CREATE USER MAPPING FOR PUBLIC SERVER missing OPTIONS (password 'hunter2')", ()
    yield "SET outbox_relay.mask_salt = 'hunter2'", ()
    yield "ALTER SERVER mq OPTIONS (password 'hunter2')", ()
    yield "ALTER SERVER mq OPTIONS (SET host 'amqp://a:hunter2@127.0.0.1')", ()


def fail(pg, statement, parameters=None):
    with pytest.raises(psycopg.Error):
        pg.execute(statement, parameters)


def leaks(pg):
    return [line for line in pg.log_text().splitlines() if "hunter2" in line]


@pytest.mark.core
def test_no_error_or_warning_logs_a_secret(brokerless, note):
    pg = brokerless
    pg.execute(WRAPPERS)
    pg.execute("SELECT outbox.create_webhook('a', %s)", (URL,))
    calls = list(failing_calls())
    for statement, parameters in calls:
        literal = statement % tuple(map(quote, parameters))
        fail(pg, statement, parameters or None)
        fail(pg, literal)
        fail(pg, f"SELECT run({quote(literal)})")
    fail(pg, "ALTER SYSTEM SET outbox_relay.amqp_url = 'amqq://a:hunter2@127.0.0.1'")
    pg.execute("""DO $$ BEGIN PERFORM outbox.alter_webhook('a', '{"secret": " hunter2"}'); END $$""")
    fail(pg, "SELECT 1 / 0 AS ordinary")
    log = pg.log_text()
    note(f"{log.count('ERROR:')} errors and {log.count('WARNING:')} warnings in the log, {len(leaks(pg))} lines with the secret")
    assert leaks(pg) == []
    assert log.count("ERROR:") >= 3 * len(calls) and "begins or ends with a space" in log and "SELECT 1 / 0 AS ordinary" in log


def test_neither_does_the_refusal_before_an_update_or_without_preloading(make_server):
    pg = releases.install_catalog(make_server().start(), releases.LATEST)
    fail(pg, f"SELECT outbox.create_webhook('a', '{URL}')")
    releases.update(pg)
    pg.set(shared_preload_libraries="")
    pg.restart()
    fail(pg, f"SELECT outbox.create_webhook('a', '{URL}')")
    assert leaks(pg) == []
