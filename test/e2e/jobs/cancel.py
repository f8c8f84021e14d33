"""What outbox.cancel_job() discards, and what it leaves alone."""

import pytest

from harness import handlers, jobs
from harness.dead_letters import wait_dead
from harness.receiver import create_webhook, wait_webhook
from harness.sources import problems


@pytest.fixture
def pg(brokerless):
    brokerless.execute(handlers.SCHEMA + "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 10);"
                                         " SELECT outbox.track('t')")
    return brokerless


def dead(pg):
    return pg.value("SELECT count(*) FROM outbox.dead_letters")


def job_with_dead_letters(pg):
    pg.execute("INSERT INTO app.trap SELECT id, 'SELECT 1 / 0' FROM t")
    handlers.create_relay(pg)
    job = jobs.backfill(pg, "t", relay="audit")
    jobs.wait(pg, job)
    wait_dead(pg, "relay", "audit", 10, handlers.SUCCEED)
    return job


def test_a_job_that_has_ended_keeps_its_dead_letters(pg):
    job = job_with_dead_letters(pg)
    for state in ("done", "cancelled", "failed"):
        pg.execute("UPDATE outbox.job SET state = %s", (state,))
        assert (pg.value("SELECT outbox.cancel_job(%s)", (job,)), jobs.show(pg, job, "state"), dead(pg)) == (False, state, 10)
    assert "job failed" not in problems(pg)


def test_a_new_job_takes_no_id_that_restored_dead_letters_have(pg):
    job = job_with_dead_letters(pg)
    pg.execute(f"DELETE FROM outbox.job; SELECT setval('outbox.relay_id', {job - 1})")      # a dump has neither
    pg.execute("SELECT outbox.cancel_job(outbox.backfill('t', '{\"relay\": \"audit\"}'))")
    assert dead(pg) == 10


def test_no_id_is_used_twice_after_a_subscription_has_put_the_sequence_back(pg):
    handlers.create_relay(pg)
    first = jobs.backfill(pg, "t", relay="audit")
    pg.execute("SELECT setval('outbox.relay_id', 2)")
    second = jobs.backfill(pg, "t", relay="audit")
    pg.execute("SELECT setval('outbox.relay_id', 2), outbox.create_relay('later', '{\"consumer\": \"postgres\"}')")
    assert first < second < pg.value("SELECT relay_id FROM outbox.relay WHERE name = 'later'")


@pytest.mark.parametrize("waiting", ["in the backlog", "for room"])
def test_a_webhook_gets_none_of_the_parked_events_of_a_cancelled_job(pg, receiver, waiting):
    pg.execute("SELECT outbox.untrack('t'); INSERT INTO t SELECT generate_series(11, 1000); SELECT outbox.track('t')")
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", max_backlog=20)
    live = 25 if waiting == "for room" else 0
    # The job cannot know of live events that the relay has not read yet.
    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    handlers.emit(pg, 1, live)
    job = jobs.backfill(pg, "t", webhook="a")
    jobs.wait(pg, job, "detail ~ 'catch up'")
    pg.execute("DELETE FROM t WHERE id = 1; SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
    written = jobs.show(pg, job, "emitted")
    wait_webhook(pg, "a", f"backlog = {live + written + 1} AND failed > 0")

    assert pg.value("SELECT outbox.cancel_job(%s)", (job,))
    wait_webhook(pg, "a", f"backlog = {live + 1}", 10)
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.retry_now('webhook', 'a')")
    wait_webhook(pg, "a", f"(backlog, dead, delivered) = (0, 0, {live + 1})")
    assert {request.json["event_type"] for request in receiver.accepted()} <= {"t", "t.deleted"}
    assert pg.execute("SELECT state FROM outbox.trace_row('t', '1')") == [("discarded",), ("processed",)]


def test_the_originals_of_a_cancelled_replay_still_count_as_delivered(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog=20)
    handlers.emit(pg, 15)
    wait_webhook(pg, "a", "delivered = 15")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    job = jobs.replay(pg, "outbox.webhooks", webhook="a")
    jobs.wait(pg, job, "detail ~ 'catch up'")
    wait_webhook(pg, "a", f"backlog = {jobs.show(pg, job, 'emitted')}")
    assert pg.value("SELECT outbox.cancel_job(%s)", (job,))
    wait_webhook(pg, "a", "backlog = 0", 10)
    assert pg.execute("SELECT state FROM outbox.trace_entity('thing', '1')") == [("processed",)]
