"""Every function that takes options or a rule refuses an oversized one quickly and in little memory."""

import psycopg
import pytest

from harness.memory import PeakMemory

CALLS = {
    "create_relay('r', {})": "event_types", "alter_relay('sink', {})": "event_types", "create_inbox('i', {})": "event_types",
    "create_webhook('w', 'http://127.0.0.1:1', {})": "retry_schedule", "alter_webhook('hook', {})": "retry_schedule",
    "backfill('t', {})": "where", "replay('sink', {})": "entities", "declare_queue('sink', 'q', {})": "binding_keys",
    "archive_to({})": "table", "adopt('old', {})": "pending_status", "track('t', {})": "exclude", "alter_rule('t', {})": "exclude",
    "track_schema('public', {})": "exclude",
}
# In the last, 20 kB of jsonb stand for 130 MB of text.
VALUES = ["(SELECT jsonb_agg(1) FROM generate_series(1, 300000))", "to_jsonb(repeat('x', 9000000))",
          "(SELECT jsonb_agg(1e131000) FROM generate_series(1, 1000))"]


def test_oversized_options_are_refused(with_roles):
    with_roles.execute("""CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE old (type text, payload json);
                          SELECT outbox.track('t'), outbox.create_webhook('hook', 'http://127.0.0.1:1')""")
    # Another session makes the values, which takes more memory than refusing them.
    with_roles.execute("CREATE TABLE big AS " + " UNION ALL ".join(f"SELECT {n} AS n, {value} AS value"
                                                                   for n, value in enumerate(VALUES)))
    with with_roles.connect() as session:
        memory = PeakMemory(session.info.backend_pid)
        for call, key in CALLS.items():
            for n in range(len(VALUES)):
                argument = f"jsonb_build_object('{key}', value)"
                with pytest.raises(psycopg.errors.InvalidParameterValue, match="more than"):
                    session.execute(f"SELECT outbox.{call.format(argument)} FROM big WHERE n = {n}")
        assert memory.finish() < 150 * 2 ** 20


def test_an_oversized_payload_is_refused_before_it_is_printed(brokerless):
    with brokerless.connect() as session:
        memory = PeakMemory(session.info.backend_pid)
        with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="exceeds outbox_relay.max_message_size"):
            session.execute("SELECT outbox.emit('a.b', (SELECT jsonb_agg(1e131000) FROM generate_series(1, 3000)))")
        assert memory.finish() < 50 * 2 ** 20
