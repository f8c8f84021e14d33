"""Without a broker URL, the relay `default` is no burden once another destination exists."""

import json

import psycopg
import pytest

from harness import handlers, jobs
from harness.receiver import create_webhook
from harness.waiting import wait_until

pytestmark = pytest.mark.server(connected=False, outbox_relay__retention="1s", outbox_relay__webhook_allowed_networks="127.0.0.1")


def test_it_holds_no_log_no_worker_and_no_problem_until_it_gets_a_broker(stage, receiver):
    pg = stage.pg
    pg.execute("SELECT outbox.emit('before', '{}')")
    stage.wait_state("unconfigured")
    assert "drop_relay" not in pg.psql("-c", f"SELECT outbox.create_webhook('a', '{receiver.url}')")
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.track('t')")
    jobs.wait(pg, jobs.backfill(pg, "t"))
    assert receiver.wait(1)[0].json["event_type"] == "t.snapshot"
    assert pg.value("SELECT webhook FROM outbox.jobs") == "a"
    assert "t.created" in pg.value("SELECT outbox.asyncapi()")["channels"]
    pg.execute("CALL outbox.drain_destination('relay', 'default', '1 second')")
    wait_until(lambda: not pg.execute("TABLE outbox.event") and len(pg.pids("outbox_relay lane")) == 1)
    assert pg.execute("SELECT * FROM outbox.health('0')") == [("ok", [])]
    assert (stage.stats()["state"], stage.stats()["backlog"]) == ("unused", 0)

    pg.set(outbox_relay__retention="1h")
    pg.execute("INSERT INTO t VALUES (2)")
    stage.connect_broker()
    assert stage.report().exact() and len(stage.received) == 1
    pg.set(outbox_relay__amqp_url=None)
    pg.restart()
    stage.wait_state("unconfigured")


USES = {
    "altered": lambda pg: pg.execute("SELECT outbox.alter_relay('default', '{\"exchange\": null}')"),
    "paused": lambda pg: pg.execute("SELECT outbox.pause_destination('relay', 'default')"),
    "invalid URL": lambda pg: pg.set(outbox_relay__amqp_url="rabbit:5672"),
    "invalid URL at start": lambda pg: (pg.set(outbox_relay__amqp_url="rabbit:5672"), pg.restart()),
}


@pytest.mark.parametrize("use", USES)
def test_one_that_was_ever_meant_to_be_used_keeps_its_events(stage, receiver, use):
    USES[use](stage.pg)
    create_webhook(stage.pg, receiver, "a")
    handlers.emit(stage.pg, 1)
    stage.wait_state("unconfigured", "paused")
    wait_until(lambda: stage.pg.execute("SELECT 1 FROM outbox.slices WHERE kept_by = ARRAY['relay \"default\"']"))


@pytest.mark.core
def test_a_job_must_choose_among_several_destinations_and_the_relay_can_still_be_dropped(stage, receiver):
    pg = stage.pg
    pg.execute(handlers.SCHEMA + "CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')")
    handlers.create_relay(pg)
    create_webhook(pg, receiver, "a")
    for options in ({}, {"relay": "default"}):
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="unused"):
            pg.execute("SELECT outbox.backfill('t', %s)", (json.dumps(options),))
    pg.execute("SELECT outbox.drop_relay('default')")
    assert stage.stats() == {}
