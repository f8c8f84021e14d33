"""What reads a few rows of a queue still does so when the queue is large. `bench/run growth` measures the time."""

import pytest

from harness import handlers
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until

ROWS = 1000
READ = """SELECT (SELECT pg_stat_get_{0}tuples_returned(%(table)s::regclass))
               + (SELECT sum(pg_stat_get_{0}tuples_returned(indexrelid)) FROM pg_index WHERE indrelid = %(table)s::regclass)"""
NEW_KEYS = "SELECT outbox.emit('good', '{}', 'thing', (-i)::text) FROM generate_series(1, 50) AS i"
LATE_ID = "00000000-0000-4000-8000-000000000900"
# The same rows for each kind. The destination's ID is the parameter.
DEAD_LETTERS = {
    "relay": ("parked", """
        INSERT INTO outbox.parked (relay_id, id, xid, event_id, event_type, payload, initiator_type, created_at, key_hash,
                                   routing_key, state, reason, since)
        SELECT %s, i, '3', event_id, 't', '{}', 'USER', now(), i, 't', 'dead', 'refused', now()"""),
    "inbox": ("inbox_parked", """
        INSERT INTO outbox.inbox_parked (inbox_id, id, message_id, state, depth, failed_at)
        SELECT %s, i, event_id, 'dead', 0, now()"""),
    "webhook": ("webhook_delivery", """
        INSERT INTO outbox.webhook_delivery (webhook_id, id, key_hash, message_id, attempts, dead, event_type, content_type, body)
        SELECT %s, i, i, event_id, 1, true, 't', '', ''""")}


def rows_read(pg, table):
    pg.restart()    # the workers report their statistics
    return pg.value(READ.format(""), {"table": f"outbox.{table}"})


def rows_read_by(session, table, statement):
    with session.transaction(force_rollback=True):
        (before,), = session.execute(READ.format("xact_"), {"table": f"outbox.{table}"})
        session.execute(statement)
        return session.execute(READ.format("xact_"), {"table": f"outbox.{table}"}).fetchone()[0] - before


def add_dead_letters(pg, kind, rows):
    pg.execute(DEAD_LETTERS[kind][1] + f" FROM generate_series(1, {rows}) AS i,"
               " CAST('00000000-0000-4000-8000-' || lpad(i::text, 12, '0') AS uuid) AS event_id",
               (pg.value("SELECT id FROM outbox.destination_state WHERE kind = %s AND name = 'a'", (kind,)),))


@pytest.fixture
def idle(start_installed):
    """A destination of each kind, no worker, and the statistics of empty tables."""
    pg = start_installed(outbox_relay__databases="none", autovacuum="off")
    pg.execute(handlers.SCHEMA + """SELECT outbox.create_relay('a', '{"consumer": "postgres"}'),
        outbox.create_inbox('a', '{"queue": "q", "handler": "app.on_event"}'), outbox.create_webhook('a', 'https://example.com')""")
    pg.execute("VACUUM ANALYZE")
    return pg


def test_a_call_for_one_dead_letter_reads_only_that(idle):
    for kind, (table, _) in DEAD_LETTERS.items():
        add_dead_letters(idle, kind, 5 * ROWS)
        calls = [f"outbox.trace_event('{LATE_ID}')",
                 f"* FROM outbox.dead_letters WHERE (kind, name, event_id) = ('{kind}', 'a', '{LATE_ID}')",
                 *(f"outbox.{verb}('{kind}', 'a', '{LATE_ID}')" for verb in ("resend", "discard_dead"))]
        with idle.connect() as session:
            assert [call for call in calls if rows_read_by(session, table, f"SELECT {call}") > 20] == []


def test_the_views_stay_below_the_cost_at_which_jit_optimizes(idle):
    def cost(view):
        return idle.value(f"EXPLAIN (FORMAT JSON) TABLE outbox.{view}")[0]["Plan"]["Total Cost"]

    add_dead_letters(idle, "relay", 10 * ROWS)
    idle.execute("""UPDATE outbox.parked SET state = 'parked'; ANALYZE outbox.parked;
        INSERT INTO outbox.webhook (webhook_id, name, url, options, log_id)
        SELECT -i, i, url, options, log_id FROM outbox.webhook, generate_series(2, 10000) AS i;
        INSERT INTO outbox.webhook_attempt (webhook_id, slot, finished_at, duration, message_id, event_type, response)
        SELECT webhook_id, 0, now(), '0', gen_random_uuid(), 't', '' FROM outbox.webhook;
        INSERT INTO outbox.webhook_delivery (webhook_id, id, key_hash, message_id, attempts, dead, event_type, content_type, body)
        SELECT webhook_id, 1, 1, gen_random_uuid(), 0, false, 't', '', '' FROM outbox.webhook""")
    idle.execute("ANALYZE outbox.webhook")
    assert cost("webhooks") < 300_000 and cost("destinations") < cost("webhooks") + 150_000


def test_a_session_that_knew_few_webhooks_finds_one_of_many_by_its_index(idle):
    with idle.connect() as session:
        for _ in range(7):      # then the plans are kept
            session.execute("SELECT outbox.create_webhook('b', 'https://example.com'), outbox.drop_webhook('b')")
        idle.execute("""INSERT INTO outbox.webhook (webhook_id, name, url, options, log_id)
                        SELECT -i, i, url, options, log_id FROM outbox.webhook, generate_series(2, 1000) AS i""")
        assert rows_read_by(session, "webhook", "SELECT outbox.drop_webhook('500')") < 50


def test_a_resume_does_not_read_the_earlier_resumes_of_its_transaction(idle):
    with idle.connect(autocommit=False) as session:
        session.execute("INSERT INTO outbox.webhook_change (webhook_id, retry) SELECT -i, true FROM generate_series(1, 5000) AS i")
        assert rows_read_by(session, "webhook_change", "SELECT outbox.resume_destination('webhook', 'a')") < 20


def test_a_lane_reads_its_parked_events_once_when_it_starts(idle):
    rows = 40 * ROWS    # eight pages
    idle.execute("ALTER TABLE outbox.parked ALTER blocking SET DEFAULT true")
    add_dead_letters(idle, "relay", rows)
    idle.execute("""UPDATE outbox.relay SET options = '{"handler": "app.on_event", "role": "app", "on_dead": "block"}'
                     WHERE name = 'a';
                    SELECT outbox.drop_inbox('a'), outbox.drop_webhook('a'), outbox.emit('t', '{}')""")
    before = rows_read(idle, "parked")
    idle.set(outbox_relay__databases="postgres")
    handlers.wait_calls(idle, 1)
    idle.set(outbox_relay__databases="none")
    assert rows_read(idle, "parked") - before < 4 * rows     # the search for skipped events reads two indexes


def test_other_keys_do_not_read_the_backlog_of_a_webhooks_only_stored_key(brokerless, receiver):
    receiver.answer = lambda request: 500 if request.json["event_type"] == "t" else 200
    create_webhook(brokerless, receiver, "a")
    handlers.emit(brokerless, 1, ROWS)
    wait_webhook(brokerless, "a", f"backlog = {ROWS} AND failed > 0")
    brokerless.execute("ANALYZE")
    before = rows_read(brokerless, "webhook_delivery")
    brokerless.execute(NEW_KEYS)
    wait_webhook(brokerless, "a", "delivered = 50")
    assert rows_read(brokerless, "webhook_delivery") - before < 5 * ROWS


def test_an_inbox_parks_a_keys_events_in_batches_and_other_keys_do_not_read_them(stage):
    pg = stage.pg
    pg.execute(handlers.SCHEMA)
    handlers.trap(pg, 1)
    handlers.emit(pg, 1, ROWS)
    stage.wait_settled()
    handlers.create_inbox(pg, stage.queue)
    handlers.wait_inbox(pg, f"parked = {ROWS}")
    assert pg.value("SELECT count(DISTINCT xmin::text) FROM outbox.inbox_parked") < ROWS / 5
    pg.execute("ANALYZE")
    before = rows_read(pg, "inbox_parked")
    pg.execute(NEW_KEYS)
    handlers.wait_calls(pg, 50)
    assert rows_read(pg, "inbox_parked") - before < 10 * ROWS


def test_a_mirror_does_not_read_its_whole_backlog_for_each_truncation(brokerless, receiver):
    brokerless.execute("""CREATE TABLE small (id int PRIMARY KEY); CREATE TABLE large (id int PRIMARY KEY);
                          SELECT outbox.track('small'), outbox.track('large')""")
    create_webhook(brokerless, receiver, "a", mirror=True)
    brokerless.execute("SELECT outbox.pause_destination('webhook', 'a')")
    for first in range(0, 2 * ROWS, 20):
        brokerless.execute(f"INSERT INTO large SELECT generate_series({first}, {first} + 17);"
                           " TRUNCATE small; INSERT INTO small VALUES (1)")
    wait_webhook(brokerless, "a", f"backlog = {2 * ROWS}")
    before = rows_read(brokerless, "webhook_delivery")
    brokerless.execute("SELECT outbox.resume_destination('webhook', 'a')")
    wait_until(lambda: not brokerless.execute("SELECT 1 FROM outbox.webhook_state WHERE backlog > 0"), 60, interval=0.3)
    assert rows_read(brokerless, "webhook_delivery") - before < 20 * 2 * ROWS
