"""outbox.health(): says what is wrong, how bad it is, and that it is over."""

import re
from pathlib import Path

import pytest

from harness.dead_letters import wait_dead
from harness.pages import problem_sections
from harness.waiting import wait_until

TOP = Path(__file__).resolve().parents[3]


def health(pg, max_delay="1 hour"):
    return pg.execute("SELECT status, reasons FROM outbox.health(%s)", (max_delay,))[0]


def wait_for(pg, status, *words, max_delay="1 hour", timeout=30):
    """Until it says so, with one reason in which all of the words are."""
    def is_said():
        now, reasons = health(pg, max_delay)
        return now == status and (not words or any(all(word in reason for word in words) for reason in reasons))
    wait_until(is_said, timeout, f"health is {status} because of {words}")


@pytest.mark.core
def test_a_broker_away_is_degraded_failing_once_an_event_is_late_and_ok_again_when_it_is_back(stage):
    stage.write(10)
    stage.wait_settled()
    assert health(stage.pg) == ("ok", [])
    stage.broker.stop()
    stage.write(10)
    wait_for(stage.pg, "degraded", "relay default/0: broker away", "10 events wait")
    wait_for(stage.pg, "failing", "relay default/0: broker away", "10 events wait", max_delay="0")
    stage.broker.start()
    stage.pg.set()
    wait_for(stage.pg, "ok", max_delay="0")


def test_a_paused_relay_is_degraded_however_late_its_events_are(stage):
    stage.write(10)
    stage.wait_settled()
    stage.pause(reason="a migration")
    stage.write(10)
    wait_for(stage.pg, "degraded", "paused", "a migration", max_delay="0")
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    wait_for(stage.pg, "ok")


@pytest.mark.server(connected=False)
def test_an_event_is_late_from_its_commit_and_from_the_end_of_a_pause(stage):
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SELECT outbox.emit('t', '1'), pg_sleep(5)")
        session.commit()
    wait_for(stage.pg, "degraded", "no broker", max_delay="4 seconds")       # it is "ok" while the lane starts
    wait_for(stage.pg, "failing", "no broker", max_delay="4 seconds")
    stage.pause()
    wait_for(stage.pg, "degraded", "paused", max_delay="0")
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    wait_for(stage.pg, "degraded", "no broker", max_delay="4 seconds")
    wait_for(stage.pg, "failing", "no broker", max_delay="4 seconds")


@pytest.mark.server(bound=False)
def test_parked_events_are_degraded_once_they_wait_too_long_and_so_are_dead_ones(stage):
    stage.broker.declare(stage.queue, **{"x-max-length": 0, "x-overflow": "reject-publish"})
    stage.write(1)
    wait_until(lambda: stage.stats().get("parked") == 1, 20, "it is parked")
    assert health(stage.pg) == ("ok", [])
    wait_for(stage.pg, "degraded", "relay default: parked events", "1, the oldest since", max_delay="0")
    wait_dead(stage.pg, "relay", "default")
    wait_for(stage.pg, "degraded", "relay default: dead events", "basic.nack")
    stage.pg.execute("SELECT outbox.discard_dead('relay', 'default', older_than => '0')")
    wait_for(stage.pg, "ok")


@pytest.mark.core
def test_changes_without_their_events_are_degraded_until_they_are_reconciled(stage):
    stage.pg.execute("CREATE TABLE divisor AS SELECT 0 AS n; CREATE TABLE t (id int PRIMARY KEY)")
    stage.pg.execute("""SELECT outbox.track('t', '{"on_failure": "record", "enrich": {"q": "SELECT 1 / n FROM divisor"}}')""")
    stage.pg.execute("INSERT INTO t VALUES (1)")
    wait_for(stage.pg, "degraded", "capture failures: 1 changes")
    stage.pg.execute("UPDATE divisor SET n = 1")
    stage.pg.execute("SELECT outbox.reconcile('t')")
    wait_for(stage.pg, "ok")


@pytest.mark.server(outbox_relay__databases="elsewhere")
def test_a_database_without_workers_is_degraded_and_failing_once_an_event_is_late(stage):
    wait_for(stage.pg, "degraded", "no keeper")
    stage.write(1)
    wait_for(stage.pg, "failing", "relay default/0: no worker", "1 events wait", max_delay="0")


def test_a_server_that_has_not_preloaded_the_library_is_failing(stage):
    stage.pg.settings["shared_preload_libraries"] = ""
    stage.pg.settings.pop("outbox_relay.amqp_url")
    stage.pg.restart()
    status, (reason,) = health(stage.pg)
    assert status == "failing"
    assert "shared_preload_libraries" in reason


def test_a_standby_is_not_blamed_for_relaying_nothing(stage, make_server):
    stage.pg.set(outbox_relay__amqp_url=None)
    stage.write(10)
    standby = make_server()
    standby.base_backup(stage.pg)
    standby.start_standby(stage.pg)
    assert health(stage.pg, "0")[0] == "failing"
    assert health(standby, "0") == ("ok", [])


@pytest.mark.core
def test_every_problem_is_in_the_runbook():
    script = "".join(path.read_text(encoding="utf-8") for path in TOP.glob("sql/extension/*.sql"))
    body = "".join(re.findall(r"RETURNS SETOF outbox\.(?:problem|status)\n.*?^\$\$;", script, re.DOTALL | re.MULTILINE))
    patterns = (r"(?:SELECT '(?:degraded|failing)'|'working'|'losing'|END), '([a-z]+ [a-z ]+)'", r"(?:VALUES| ) \('[a-z ]+', +'([a-z ]+)'\)",
                r", '((?:inbox|pull|webhooks?) [a-z ]+)',")
    problems = {"behind", *(problem for pattern in patterns for problem in re.findall(pattern, body))}
    assert len(problems) > 35
    assert problems - set(problem_sections()) == set()
