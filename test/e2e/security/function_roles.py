"""A handler or transform that an ordinary role owns runs as a superuser only if the option "role" was given for it."""

import json

import pytest

from harness.handlers import emit
from harness.receiver import create_webhook
from harness.waiting import wait_until

FUNCTIONS = """CREATE ROLE app; CREATE TABLE calls (role name); GRANT INSERT ON calls TO app;
    CREATE FUNCTION own(jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO public.calls VALUES (current_user)';
    CREATE FUNCTION own(jsonb, text) RETURNS jsonb RETURN to_jsonb(current_user);
    CREATE FUNCTION theirs(jsonb) RETURNS void LANGUAGE sql AS ''; CREATE FUNCTION theirs(jsonb, text) RETURNS jsonb RETURN $1;
    ALTER FUNCTION theirs(jsonb) OWNER TO app; ALTER FUNCTION theirs(jsonb, text) OWNER TO app"""
KINDS = [("relay", "relays", "handler", {}), ("relay", "relays", "transform", {}), ("inbox", "inboxes", "handler", {"queue": "q"}),
         ("webhook", "webhooks", "transform", {"url": "http://127.0.0.1:1"})]


@pytest.fixture
def pg(brokerless):
    brokerless.execute(FUNCTIONS)
    return brokerless


def held(pg):
    return pg.execute("SELECT kind, name FROM outbox.destination_status() WHERE (problem, severity) = ('role needed', 'failing')"
                      " ORDER BY 1")


@pytest.mark.core
def test_the_default_role_of_a_superusers_call_is_the_functions_owner(pg):
    def role_after(call, *arguments):
        pg.execute(f"SELECT outbox.{call}", [json.dumps(each) for each in arguments])
        assert held(pg) == []
        return pg.value("SELECT options ->> 'role' FROM outbox.destination_state WHERE (kind, name) = (%s, %s)", (kind, noun))

    def applied(**options):
        return role_after("apply_config(%s)", {section: {noun: required | options}})

    for kind, section, noun, required in KINDS:
        assert applied(**{noun: "theirs"}) == "app"
        assert applied(**{noun: "own"}) == "app"
        alter = f"alter_{kind}('{noun}', %s)"
        assert role_after(alter, {"role": None}) == "postgres"
        assert role_after(alter, {noun: "theirs"}) == "app"
        assert applied(**{noun: "own", "role": "postgres"}) == "postgres"
        assert applied(**{noun: "theirs"}) == "app"
        assert applied(**{noun: "own", "role": "postgres"}) == "postgres"
        assert applied(**{noun: "theirs", "role": "postgres"}) == "postgres"
        assert applied(**{noun: "theirs", "event_types": "t"}) == "postgres"
    assert pg.execute("SELECT * FROM outbox.apply_config(outbox.export_config())") == []


def test_a_function_that_passes_to_an_ordinary_role_waits_for_its_role(pg, receiver):
    pg.execute("""SELECT outbox.create_relay('a', '{"handler": "own"}')""")
    create_webhook(pg, receiver, "a", transform="own", transform_timeout=5000, retry_schedule=[1])
    exported = pg.value("SELECT outbox.export_config()::text")
    assert "postgres" not in exported       # in another database, it would count as chosen
    pg.execute("ALTER FUNCTION own(jsonb) OWNER TO app; ALTER FUNCTION own(jsonb, text) OWNER TO app")
    emit(pg, 2)
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.webhooks, outbox.stats() AS s"
                                  " WHERE webhooks.state = 'disabled' AND relay = 'a' AND s.last_error IS NOT NULL"))
    details = [detail for detail, in pg.execute("SELECT detail FROM outbox.problems() WHERE problem = 'role needed' ORDER BY 1")]
    assert len(details) == 2 and """outbox.alter_relay('a', '{"role": "app"}')""" in "".join(details)

    # Neither another option nor an earlier export chooses the role, and a new export does not pass it on.
    pg.execute("""SELECT outbox.alter_relay('a', '{"max_rate": 1000}'), outbox.alter_webhook('a', '{"timeout": 9000}')""")
    assert [row[3] for row in pg.execute("SELECT * FROM outbox.apply_config(%s)", (exported,))] == [["max_rate"], ["timeout"]]
    assert pg.execute("SELECT * FROM outbox.apply_config(outbox.export_config())") == []
    assert "postgres" not in pg.value("SELECT outbox.export_config()::text")
    assert held(pg) == [("relay", "a"), ("webhook", "a")] and pg.execute("TABLE calls") == receiver.requests == []

    config = json.dumps({"relays": {"a": {"handler": "own", "role": "app"}}})
    assert pg.execute("SELECT changed FROM outbox.apply_config(%s)", (config,)) == [(["role"],)]
    pg.execute("""SELECT outbox.alter_webhook('a', '{"role": "postgres"}')""")
    assert [request.json for request in receiver.wait(2)] == ["postgres"] * 2 and held(pg) == []
    wait_until(lambda: pg.execute("TABLE calls") == [("app",)] * 3)       # with the event that the webhook was disabled


def test_the_trust_in_an_owner_ends_when_the_function_has_left_it(pg):
    pg.execute("""SELECT outbox.create_relay('a', '{"handler": "theirs", "role": "postgres"}')""")
    assert pg.value("SELECT outbox.export_config()")["relays"]["a"]["role"] == "postgres"
    pg.execute("""SELECT outbox.drop_relay('a');
                  ALTER FUNCTION theirs(jsonb) OWNER TO postgres; ALTER FUNCTION theirs(jsonb, text) OWNER TO postgres;
                  SELECT outbox.create_relay('b', '{"handler": "theirs"}'); ALTER FUNCTION theirs(jsonb) OWNER TO app""")
    assert held(pg) == [("relay", "b")]
