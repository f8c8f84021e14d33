"""outbox.replay()."""

import json

import psycopg
import pytest

from harness import handlers, jobs
from harness.consumer import messages
from harness.receiver import create_webhook, first_arrivals, in_order
from harness.waiting import wait_until

NOW = "SELECT clock_timestamp()::text"


@pytest.mark.core
def test_a_range_is_resent_unchanged_and_verify_adds_up(stage):
    pg = stage.pg
    handlers.emit(pg, 2)
    start = pg.value(NOW)
    handlers.emit(pg, 2, 300, first=2)
    pg.execute("""SELECT outbox.emit(type, jsonb_agg(md5(i::text)), 'thing', '1', headers => '{"mine": 1}')
                    FROM generate_series(1, 5000) AS i, unnest('{t, other}'::text[]) AS type GROUP BY type""")
    end = pg.value(NOW)
    handlers.emit(pg, 2, first=302)
    originals = [message for message in stage.read()[1] if (message.event_type, message.key[1]) == ("t", "1")][1:-1]
    job = jobs.replay(pg, "default", start, to=end, event_types="t", entity_id=1)
    jobs.wait(pg, job, "(state, done, emitted) = ('done', 602, 301)")
    with messages(stage.broker, stage.queue) as reader:
        for original in originals:
            copy = next(reader)
            assert (copy.event_id, copy.envelope) == (original.event_id, original.envelope | {"replay": job})
            assert copy.headers.items() >= (original.headers | {"outbox-replay": job}).items()
    jobs.wait(pg, jobs.replay(pg, "default"), "(state, emitted) = ('done', 606)")
    pg.execute("CALL outbox.drain_destination('relay', 'default')")
    assert pg.execute("SELECT sum(captured), sum(settled), count(problem) FROM outbox.verify('default')") == [(1513, 1513, 0)]


@pytest.mark.parametrize("body", ["envelope", "batch", "payload", "cloudevents"])
def test_an_inbox_drops_a_replay_unless_it_has_fresh_ids(stage, body):
    pg = stage.pg
    pg.execute(handlers.SCHEMA)
    pg.execute("SELECT outbox.alter_relay('default', %s)", (json.dumps({"body": body}),))
    handlers.create_inbox(pg, stage.queue)
    handlers.emit(pg, 1, 5)
    jobs.replay(pg, "default")
    handlers.wait_inbox(pg, "(handled, duplicates) = (5, 5)")
    jobs.replay(pg, "default", fresh_ids=True)
    handlers.wait_calls(pg, 10)
    assert pg.value("SELECT array_agg(n ORDER BY place) FROM app.handled") == [1, 2, 3, 4, 5] * 2


def test_a_webhook_gets_only_its_tenants_events_again(brokerless, receiver):
    brokerless.execute("SELECT outbox.emit('t', jsonb_build_object('n', n), 'thing', w::text, workspace_id => w::text)"
                       " FROM generate_series(1, 2) AS w, generate_series(1, 3) AS n")
    create_webhook(brokerless, receiver, "a", workspace_id="1")
    job = jobs.replay(brokerless, "outbox.webhooks", webhook="a", fresh_ids=True)
    jobs.wait(brokerless, job, "(state, emitted) = ('done', 3)")
    requests = receiver.wait(3)
    assert first_arrivals(requests) == in_order(1, 3)
    assert all(request.headers["webhook-id"] != request.json["event_id"] for request in requests)


def test_a_replay_keeps_its_range_in_the_log_and_a_truncated_range_is_an_error(brokerless):
    pg = brokerless
    pg.execute(handlers.SCHEMA)
    handlers.emit(pg, 10, 100)
    handlers.create_relay(pg)
    pg.execute("""SELECT outbox.pause_destination('relay', 'audit'); CREATE TABLE kept (event_id uuid PRIMARY KEY, payload json);
                  SELECT outbox.archive_to('{"table": "public.kept"}')""")
    job = jobs.replay(pg, "audit", "1 hour ago")
    jobs.wait(pg, job, "done > 0")
    pg.set(outbox_relay__retention="1s")
    wait_until(lambda: pg.value("SELECT 'replay' = ANY (kept_by) FROM outbox.slices WHERE slice = 0"))
    pg.execute("SELECT outbox.resume_destination('relay', 'audit')")
    handlers.assert_exact(pg, 1000)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 0)
    assert pg.value("SELECT count(*) FROM kept") == 1000
    for options, message in ({}, "no longer retained"), ({"to": "2 hours ago"}, "later than"):
        with pytest.raises(psycopg.Error, match=message):
            jobs.replay(pg, "audit", "1 hour ago", **options)
