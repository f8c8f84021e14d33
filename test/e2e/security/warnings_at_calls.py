"""Calls warn when they give a role's code more rights, or a receiver more events, than their caller may expect."""

import pytest

from harness.sql_edition import warnings_of

FUNCTIONS = """CREATE ROLE app;
    CREATE FUNCTION own(jsonb) RETURNS void LANGUAGE sql AS ''; CREATE FUNCTION theirs(jsonb) RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION own(jsonb, text) RETURNS jsonb RETURN $1; CREATE FUNCTION theirs(jsonb, text) RETURNS jsonb RETURN $1;
    ALTER FUNCTION theirs(jsonb) OWNER TO app; ALTER FUNCTION theirs(jsonb, text) OWNER TO app"""
# How each is created with its function, and then gets another.
CHANGES = [("""create_relay('r', '{"handler": "own"}')""", """alter_relay('r', '{"handler": "theirs"}')"""),
           ("""create_relay('t', '{"transform": "own"}')""", """alter_relay('t', '{"transform": "theirs"}')"""),
           ("""create_inbox('i', '{"queue": "q", "handler": "own"}')""", """alter_inbox('i', '{"handler": "theirs"}')"""),
           ("""create_webhook('w', 'https://example.com', '{"transform": "own"}')""", """alter_webhook('w', '{"transform": "theirs"}')"""),
           ("""create_relay('c', '{"handler": "own"}')""", """apply_config('{"relays": {"c": {"handler": "theirs"}}}')""")]


@pytest.fixture
def warns(brokerless):
    """warns(call, text): whether the call gives such a warning."""
    with brokerless.connect() as session:
        seen = warnings_of(session)

        def call(function, text):
            seen.clear()
            session.execute(f"SELECT outbox.{function}")
            return any(text in warning for warning in seen)

        yield call


def test_a_function_that_inherits_a_superusers_role_gets_the_warning_of_a_new_one(brokerless, warns):
    brokerless.execute(FUNCTIONS)
    for create, alter in CHANGES:
        assert [warns(call, 'role "app" can replace it') for call in (create, alter, alter)] == [False, True, False], alter


def test_a_webhook_without_a_tenant_gets_a_warning_if_the_rules_have_tenants(brokerless, warns):
    def create(name, options):
        return warns(f"create_webhook('{name}', 'https://example.com', '{options}')", "events of all tenants")

    brokerless.execute("CREATE TABLE plain (id int PRIMARY KEY); SELECT outbox.track('plain')")
    assert not create("first", "{}")
    brokerless.execute("CREATE TABLE t (id int PRIMARY KEY, workspace_id int); SELECT outbox.track('t')")
    assert [create(*each) for each in enumerate(["{}", '{"workspace_id": 1}', '{"project_id": 1}', '{"critical": true}'])] == [
        True, False, False, False]
