"""A statement warns if it takes away a name that a destination has stored."""

from harness.sql_edition import warnings_of
from harness.waiting import wait_until

NAMED = """CREATE ROLE admin SUPERUSER; CREATE ROLE reader; CREATE SCHEMA code; CREATE SCHEMA archive; CREATE SCHEMA other;
    CREATE FUNCTION code."On"(jsonb) RETURNS void LANGUAGE sql AS '';
    CREATE FUNCTION code.body(jsonb, text) RETURNS jsonb RETURN $1;
    CREATE TABLE archive.event (LIKE outbox.event); CREATE TABLE unrelated ();
    CREATE SERVER broker FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1', port '1');
    SELECT outbox.archive_to('{"table": "archive.event"}'), outbox.create_relay('c', '{"consumer": "reader"}'),
           outbox.create_relay('b', '{"server": "broker"}'),
           outbox.create_inbox('i', '{"queue": "q", "handler": "\\"On\\"", "role": "admin"}');
    SELECT outbox.create_webhook('w' || n, 'https://example.com', '{"transform": "body", "role": "admin"}')
      FROM generate_series(1, 3) AS n"""
TAKEN = {"ALTER ROLE admin RENAME TO boss": ['"role" of inbox "i" names "admin"',
                                             '"role" of webhook "w1" and 2 more names "admin"'],
         "DROP ROLE reader": ['"consumer" of relay "c" names "reader"'],
         'ALTER FUNCTION code."On" RENAME TO off': ['"handler" of inbox "i"'],
         "DROP FUNCTION code.body": ['"transform" of webhook "w1"'],
         "ALTER ROUTINE code.body SET SCHEMA other": ['"transform" of webhook "w1"'],
         "ALTER SCHEMA code RENAME TO app": ['"handler" of inbox "i"', '"transform" of webhook "w1"'],
         "ALTER SERVER broker RENAME TO rabbit": ['"server" of relay "b" names "broker"'],
         "ALTER TABLE archive.event RENAME TO old": ['"table" of the archive names "archive.event"'],
         "ALTER SCHEMA archive RENAME TO old": ['"table" of the archive'],
         "ALTER TABLE unrelated RENAME TO still_unrelated": [],
         "ALTER SCHEMA other RENAME TO another": []}


def test_a_statement_that_takes_away_a_stored_name_warns(brokerless):
    brokerless.execute(NAMED)
    with brokerless.connect() as session:
        seen = warnings_of(session)
        for statement, expected in TAKEN.items():
            seen.clear()
            session.execute(f"BEGIN; {statement}; ROLLBACK")
            assert len(seen) == len(expected) and all(text in warning for text, warning in zip(expected, seen)), (statement, seen)


def test_a_role_that_is_renamed_from_another_database_warns_of_this_one(brokerless):
    brokerless.execute("CREATE ROLE app; CREATE ROLE unused; CREATE FUNCTION theirs(jsonb, text) RETURNS jsonb RETURN $1")
    brokerless.execute("CREATE DATABASE elsewhere")
    brokerless.execute("""SELECT outbox.create_webhook('w', 'https://example.com', '{"transform": "theirs", "role": "app"}')""")
    with brokerless.connect(dbname="elsewhere") as session:
        seen = warnings_of(session)

        def warns(role):
            seen.clear()
            session.execute(f"BEGIN; ALTER ROLE {role} RENAME TO renamed; ROLLBACK")
            return any(f'may name role "{role}"' in warning for warning in seen)

        wait_until(lambda: warns("app"))
        assert not warns("unused")
        brokerless.execute("""SELECT outbox.alter_webhook('w', '{"role": "unused"}')""")
        wait_until(lambda: warns("unused") and not warns("app"))
