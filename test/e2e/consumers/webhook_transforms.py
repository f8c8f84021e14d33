"""The option "transform" of a webhook."""

import json
import re
import uuid
from pathlib import Path

import psycopg
import pytest

from harness import handlers, transforms
from harness.handlers import emit
from harness.receiver import create_webhook, verified, wait_webhook
from harness.transforms import PARTS, SHAPE, by_key, in_parts, shaped
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    brokerless.execute(transforms.SCHEMA)
    return brokerless


def bodies(requests):
    return [request.json for request in requests]


@pytest.mark.parametrize("paused", [False, True], ids=["from memory", "from the table"])
@pytest.mark.core("from memory")
def test_a_set_makes_one_request_per_row_in_order(pg, receiver, paused):
    secret = create_webhook(pg, receiver, "a", header_templates={"Delivery": "{delivery_id}"}, **PARTS)
    if paused:
        pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, 4, 100)
    if paused:
        wait_webhook(pg, "a", "backlog = 400")
        pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    wait_webhook(pg, "a", "(delivered, filtered, backlog, failed) = (800, 80, 0, 0)")
    requests = receiver.requests
    assert by_key(bodies(requests), "n", "part") == in_parts(range(1, 5), 100) and all(verified(secret, requests))
    assert len({uuid.UUID(request.headers["delivery"]) for request in requests}) == len(requests) == 800
    assert all(request.headers["delivery"] == request.headers["webhook-id"] and request.json["to"] == "a" for request in requests)
    event_ids = {event_id for event_id, in pg.execute("SELECT event_id::text FROM outbox.event")}
    assert all((request.headers["webhook-id"] in event_ids) == (request.json["part"] == 1) for request in requests)
    assert pg.execute("SELECT filtered, (SELECT count(*) FROM outbox.webhook_delivery) FROM outbox.stats()") == [(80, 0)]
    assert "may have skipped it" in pg.value("SELECT detail FROM (TABLE outbox.event LIMIT 1) AS e, outbox.trace(event_id)")


def test_text_is_sent_verbatim_with_its_content_type(pg, receiver):
    pg.execute("CREATE FUNCTION form(jsonb, text) RETURNS SETOF text LANGUAGE sql AS $$ VALUES (E'a=é\\n'), (NULL), ('') $$")
    create_webhook(pg, receiver, "a", transform="form(jsonb,text)", headers={"Content-Type": "text/plain"}, transform_timeout="5s")
    emit(pg, 1)
    assert [(request.body.decode(), request.headers["content-type"]) for request in receiver.wait(2)] == [
        ("a=é\n", "text/plain"), ("", "text/plain")]


def test_a_rejected_part_keeps_its_bytes_and_dies_alone(pg, receiver):
    receiver.answer = lambda request: 400 if request.json["part"] == 2 else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1], **PARTS)
    emit(pg, 1, first=3)
    wait_webhook(pg, "a", "(delivered, dead, backlog) = (2, 1, 0)")
    for request in receiver.requests[:2]:     # the ID of the event, and that of the part
        assert pg.value("SELECT state FROM outbox.trace(%s)", (request.headers["webhook-id"],)) == "dead"
    assert len(receiver.requests) == 4 and len({request.body for request in receiver.requests}) == 3
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.resend('webhook', 'a')")
    assert [body["part"] for body in bodies(receiver.wait(3))] == [1, 3, 2]
    assert len({request.headers["webhook-id"] for request in receiver.requests}) == 3


def test_an_error_delays_only_the_rest_of_its_key_and_monitoring_does_not_quote_it(pg, receiver):
    handlers.trap(pg, 2, "SELECT replace($1 #>> '{payload,n}', '3', 'private3')::int")
    create_webhook(pg, receiver, "a", retry_schedule=[600], **PARTS)
    emit(pg, 3, 12)
    expected = in_parts([1, 3], 12) | in_parts([2], 2)
    wait_webhook(pg, "a", f"(delivered, backlog) = ({sum(map(len, expected.values()))}, 10) AND failed BETWEEN 1 AND 2")
    assert by_key(bodies(receiver.requests), "n", "part") == expected
    assert pg.value("SELECT last_error FROM outbox.webhooks") == "transform failed (SQLSTATE 22P02)"
    assert "private3" in pg.value("SELECT max(response) FROM outbox.webhook_attempts") and "private3" in pg.log_text()
    assert "private" not in pg.psql("-c", "SET ROLE pg_monitor; TABLE outbox.webhooks; SELECT outbox.stats(), outbox.problems()")
    pg.execute("DELETE FROM app.trap; SELECT outbox.resume_destination('webhook', 'a')")
    wait_webhook(pg, "a", "(backlog, state) = (0, 'active')")
    assert by_key(bodies(receiver.requests), "n", "part") == in_parts([1, 2, 3], 12)


def test_a_missing_function_and_oversized_results_fail_only_their_endpoints(pg, receiver):
    pg.execute("""CREATE FUNCTION gone(jsonb, text) RETURNS text RETURN '{}';
        CREATE FUNCTION many(jsonb, text) RETURNS SETOF text LANGUAGE sql AS 'SELECT generate_series(1, 1e9)::text';
        CREATE FUNCTION huge(jsonb, text) RETURNS text RETURN repeat('x', 17000000)""")
    for name in "gone", "many", "huge":
        create_webhook(pg, receiver, name, transform=name, transform_timeout="5s", retry_schedule=[600])
    create_webhook(pg, receiver, "good", **SHAPE)
    pg.execute("DROP FUNCTION gone")
    emit(pg, 1, 4)
    assert by_key(bodies(receiver.wait(4)), "n") == shaped([1], 4)
    for name, error in ("gone", "does not exist"), ("many", "more than 1000 rows"), ("huge", "larger than"):
        wait_webhook(pg, name, "(state, backlog, failed) = ('failing', 4, 1)")
        assert error in pg.value("SELECT response FROM outbox.webhook_attempts WHERE name = %s", (name,))
    pg.execute("CREATE FUNCTION gone(jsonb, text) RETURNS text RETURN NULL; SELECT outbox.resume_destination('webhook', 'gone')")
    wait_webhook(pg, "gone", "(state, backlog, filtered) = ('active', 0, 4)")


def test_a_hanging_transform_backs_off_while_the_others_deliver(pg, receiver):
    handlers.trap(pg, "slow", "SELECT pg_sleep(60)")
    create_webhook(pg, receiver, "slow", **SHAPE | {"transform_timeout": None})
    create_webhook(pg, receiver, "shaped", **SHAPE)
    create_webhook(pg, receiver, "plain")
    emit(pg, 200, 2)
    wait_until(lambda: len(receiver.accepted("/shaped")) == len(receiver.accepted("/plain")) == 400)
    wait_webhook(pg, "slow", "(backlog, last_error) = (400, 'transform failed (SQLSTATE 57014)') AND failed < 50")
    pg.execute("""DELETE FROM app.trap; SELECT outbox.alter_webhook('slow', '{"transform_timeout": "5s"}'),
                  outbox.resume_destination('webhook', 'slow')""")
    assert by_key(bodies(receiver.wait(400, "/slow")), "n") == shaped(range(1, 201), 2)


def test_neither_a_caught_cancellation_nor_exit_on_error_escapes_the_accounting(pg, receiver):
    pg.execute("ALTER ROLE app SET exit_on_error = on; ALTER DATABASE postgres SET exit_on_error = on")
    handlers.trap(pg, "a", "DO 'BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN END'")
    create_webhook(pg, receiver, "a", **SHAPE | {"transform_timeout": 1000})
    emit(pg, 1)
    wait_webhook(pg, "a", "(delivered, last_error) = (0, 'transform failed (SQLSTATE 57014)')")
    assert "lane FATAL" not in pg.log_text()


@pytest.mark.core
def test_the_role_is_the_callers_also_inside_a_security_definer_function(pg, receiver):
    pg.execute("""CREATE ROLE other; GRANT USAGE ON SCHEMA outbox, app TO other; GRANT pg_write_all_data, pg_read_all_data TO other;
        GRANT EXECUTE ON FUNCTION outbox.create_webhook, outbox.alter_webhook TO app, other;
        CREATE FUNCTION as_app(name text, url text, options jsonb) RETURNS jsonb SECURITY DEFINER
            RETURN outbox.create_webhook(name, url, options);
        ALTER FUNCTION as_app OWNER TO app""")
    pg.execute("SELECT as_app('a', %s, %s)", (receiver.url, '{"transform": "shape"}'))
    assert pg.value("SELECT options FROM outbox.webhooks") == {"transform": "app.shape", "role": "app"}
    as_superuser = json.dumps(SHAPE | {"role": "postgres"})
    for statement in [f"SELECT as_app('b', '{receiver.url}', '{as_superuser}')",
                      f"SET ROLE app; SELECT outbox.alter_webhook('a', '{as_superuser}')",
                      f"""SET ROLE other; SELECT outbox.alter_webhook('a', '{{"url": "{receiver.url}/other"}}')""",
                      f"SET ROLE other; UPDATE outbox.webhook SET url = '{receiver.url}/other'",
                      f"SET ROLE other; UPDATE outbox.webhook SET options = '{as_superuser}'",
                      f"SET ROLE other; UPDATE outbox.relay SET options = '{as_superuser}'"]:
        with pg.connect() as session, pytest.raises(psycopg.errors.InsufficientPrivilege, match="transform"):
            session.execute(statement)
    assert pg.value("""SELECT outbox.alter_webhook('a', '{"transform": null}')""") == {}


def test_a_transform_can_return_a_value_that_is_stored_out_of_line(pg, receiver):
    pg.execute("""
        CREATE TABLE app.document AS SELECT jsonb_agg(md5(i::text)) AS body FROM generate_series(1, 1000) AS i;
        GRANT SELECT ON app.document TO app;
        CREATE FUNCTION app.stored(jsonb, text) RETURNS jsonb LANGUAGE sql AS 'SELECT body FROM app.document'""")
    create_webhook(pg, receiver, "a", **SHAPE | {"transform": "app.stored"})
    for count in range(1, 7):
        emit(pg, 1, 1)
        wait_webhook(pg, "a", f"delivered + failed >= {count}")
        assert bodies(receiver.requests) == [pg.value("TABLE app.document")] * count


def test_webhooks_that_share_a_transform_each_get_the_rows_of_their_role(pg, receiver):
    pg.execute("""
        CREATE ROLE red IN ROLE app;
        CREATE ROLE blue IN ROLE app;
        CREATE TABLE public.secret AS SELECT unnest('{red,blue}'::name[]) AS tenant;
        ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
        CREATE POLICY red ON secret TO red USING (tenant = 'red');
        CREATE POLICY blue ON secret TO blue USING (tenant = 'blue');
        GRANT SELECT ON secret TO app;
        CREATE FUNCTION app.visible() RETURNS jsonb LANGUAGE sql AS 'SELECT jsonb_agg(tenant) FROM public.secret';
        CREATE FUNCTION app.wrapper(jsonb, text) RETURNS jsonb LANGUAGE plpgsql AS 'BEGIN RETURN app.visible(); END'""")
    for role in ("red", "blue"):
        create_webhook(pg, receiver, role, **SHAPE | {"transform": "app.wrapper", "role": role})
    emit(pg, 20, 1)
    for role in ("red", "blue"):
        assert bodies(receiver.wait(20, f"/{role}")) == [[role]] * 20


@pytest.mark.parametrize("result", ["SETOF text AS 'SELECT repeat(''x'', 1000000) FROM generate_series(1, 900)'",
                                    "jsonb AS $$ SELECT ('[' || repeat('1e100000,', 5000) || '0]')::jsonb $$"],
                         ids=["many rows", "long numbers"])
def test_a_result_far_above_the_limit_is_refused_in_little_memory(pg, receiver, result):
    pg.execute(f"CREATE FUNCTION app.huge(jsonb, text) RETURNS {result} LANGUAGE sql")
    create_webhook(pg, receiver, "a", **SHAPE | {"transform": "app.huge"})
    emit(pg, 1, 1)
    wait_webhook(pg, "a", "failed > 0")
    assert pg.value("SELECT last_error FROM outbox.webhooks") == "transform failed (SQLSTATE 54000)"
    status = Path(f"/proc/{pg.value('SELECT pid FROM outbox.stats()')}/status").read_text(encoding="utf-8")
    assert int(re.search(r"VmHWM:\s*(\d+) kB", status).group(1)) < 100_000
