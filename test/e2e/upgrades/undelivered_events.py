"""The events that a release could not deliver still arrive after an upgrade."""

import json

import pytest

from harness import releases
from harness.handlers import emit
from harness.receiver import create_webhook, wait_webhook
from harness.subjects import SUBJECTS
from harness.waiting import wait_until

DEAD, SKIPPED, PARKED, *WAITING = range(1, 8)
PATIENT = {"relay": {"max_attempts": 1000}, "inbox": {"max_attempts": 1000}, "webhook": {"retry_schedule": [3600]}}
# Without the attempts of the parked event, which is retried meanwhile.
STORED = ("SELECT kind, name, event_id, event_type, attempts, error, died_at, payload FROM outbox.dead_letters ORDER BY event_id",
          "SELECT kind, name, event_id, event_type, error FROM outbox.retries",
          "SELECT kind, backlog, dead FROM outbox.destinations WHERE name = 'a'",
          "SELECT webhook_id, page, ids FROM outbox.webhook_deferred ORDER BY page")


def stored(pg):
    return [pg.execute(query) for query in STORED]


def leave_events(subject):
    """Leaves the events of one key in every state. Returns the ID of the skipped one."""
    def wait_failed(event_id):
        wait_until(lambda: pg.value("SELECT count(*) FROM outbox.retries WHERE event_id = %s", (event_id,)))
        return event_id

    pg = subject.pg
    subject.fail()
    subject.give_up_early()
    subject.emit(DEAD)
    wait_until(lambda: subject.row("dead") == (1,))
    pg.execute(f"SELECT outbox.alter_{subject.kind}('a', %s)", (json.dumps(PATIENT[subject.kind]),))
    pg.restart()        # so that the worker certainly has that option

    skipped = wait_failed(subject.emit(SKIPPED))
    assert subject.call("skip_event", skipped)
    wait_until(lambda: subject.row("dead") == (2,))
    wait_failed(subject.emit(PARKED))
    for number in WAITING:
        subject.emit(number)
    pg.execute("CALL outbox.drain_destination('relay', %s)",
               ({"relay": "a", "inbox": "default", "webhook": "outbox.webhooks"}[subject.kind],))
    wait_until(lambda: subject.row("backlog") == (1 + len(WAITING),))
    if subject.kind == "webhook":
        wait_webhook(pg, "a", "deferred = 3")
    return skipped


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1/32")
@pytest.mark.long
@pytest.mark.parametrize("kind", SUBJECTS)
@pytest.mark.parametrize("release", ["1.3", releases.LATEST])
def test_deferred_parked_skipped_and_dead_events_arrive(stage, receiver, release, kind):
    pg, current = stage.pg, stage.pg.bin
    pg.execute("DROP EXTENSION outbox_relay")
    pg.bin = releases.programs(release)
    pg.restart().execute("CREATE EXTENSION outbox_relay")
    subject = SUBJECTS[kind](stage, receiver)
    skipped = leave_events(subject)
    before = stored(pg)

    pg.bin = current
    releases.update(pg.restart())
    wait_until(lambda: stored(pg) == before, what=f"the views show {before}")
    assert subject.arrived() == []

    subject.repair()
    wait_until(lambda: subject.call("retry_now") is not None and subject.arrived() == [PARKED, *WAITING], interval=0.5)
    assert subject.call("resend") == 1      # it leaves out the skipped event
    wait_until(lambda: subject.arrived() == [PARKED, *WAITING, DEAD])
    assert subject.call("resend", skipped) == 1
    wait_until(lambda: subject.row("backlog, dead") == (0, 0))
    assert subject.arrived() == [PARKED, *WAITING, DEAD, SKIPPED]


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1/32")
@pytest.mark.long
def test_stored_transformed_and_deferred_deliveries_outlive_the_update_and_the_log(stage, receiver, note):
    pg, current = stage.pg, stage.pg.bin
    pg.execute("DROP EXTENSION outbox_relay")
    pg.bin = releases.programs(releases.LATEST)
    pg.restart().execute("""CREATE EXTENSION outbox_relay; SELECT outbox.force_drop_relay('default');
                            CREATE FUNCTION halves(event jsonb, destination text) RETURNS SETOF jsonb LANGUAGE sql AS $$
                                SELECT jsonb_build_object('payload', event -> 'payload', 'half', half, 'luck', random())
                                  FROM generate_series(1, 2) AS half $$""")
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "plain", max_backlog=10, event_types="t")
    create_webhook(pg, receiver, "shaped", max_backlog=10, event_types="t", transform="halves")
    emit(pg, 1, 30)
    for name in "plain", "shaped":
        wait_webhook(pg, name, "failed > 0 AND deferred >= 20")
    before = pg.execute("""SELECT count(*) FILTER (WHERE NOT awaits_transform AND body ~ 'luck'), count(*),
                                  (SELECT sum(deferred)::int FROM outbox.webhooks) FROM outbox.webhook_delivery""")[0]
    refused = next(request for request in receiver.requests if request.path == "/shaped")

    pg.bin = current
    releases.update(pg.restart())
    pg.set(outbox_relay__retention="1s")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 0)
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.retry_now('webhook', name) FROM outbox.webhook")
    assert [request.json["payload"]["n"] for request in receiver.wait(30, "/plain")] == list(range(1, 31))
    shaped = receiver.wait(60, "/shaped")
    assert [(request.json["payload"]["n"], request.json["half"]) for request in shaped] == [
        (number, half) for number in range(1, 31) for half in (1, 2)]
    assert (shaped[0].headers["webhook-id"], shaped[0].body) == (refused.headers["webhook-id"], refused.body)
    note("{} transformed of {} stored deliveries, and {} deferred events; all 90 requests arrived in order".format(*before))
