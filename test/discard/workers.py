"""The workers that run users' code, on a server whose every process discards its caches."""

from harness.receiver import create_webhook
from harness.waiting import wait_until

SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY);
    CREATE TABLE copy (id int PRIMARY KEY);
    INSERT INTO t VALUES (1);
    SELECT outbox.track('t', '{"enrich": {"n": "1"}}'), outbox.track('copy', '{"coalesce": true, "enrich": {"n": "2"}}');
    CREATE FUNCTION handle(event jsonb) RETURNS void LANGUAGE sql
        AS $$ INSERT INTO public.copy VALUES ((event ->> 'entity_id')::int) $$;
    CREATE FUNCTION shape(event jsonb, text) RETURNS jsonb LANGUAGE sql AS $$ SELECT event #> '{payload,data}' $$;
    SELECT outbox.create_relay('h', '{"handler": "public.handle", "entities": ["t"], "handler_timeout": 60000}');
"""


def test_a_backfill_reaches_a_handler_whose_write_reaches_a_webhook(brokerless, receiver):
    brokerless.execute(SCHEMA)
    create_webhook(brokerless, receiver, "w", event_types=["copy.*"], transform="public.shape", transform_timeout=5000,
                   max_backlog=1)
    with brokerless.connect(options="-c debug_discard_caches=0") as session:
        brokerless.set(debug_discard_caches=1, autovacuum="off")
        session.execute("""SELECT outbox.backfill('t', '{"relay": "h"}')""")
    wait_until(receiver.accepted, 300, "the webhook gets the handler's event")
    assert [request.json for request in receiver.accepted()] == [{"id": 1, "n": 2}]
