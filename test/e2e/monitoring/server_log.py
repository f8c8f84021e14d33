"""What workers write to the server's log: as text, and as JSON."""

import json
from datetime import datetime, timedelta, timezone

import pytest

from harness.waiting import wait_until

TYPE = 'naïve "quoted"\\type\nof two lines'
REFUSAL = 'nein, "danke"\n\tsagt der Wächter 🙂'
GUARD = """
    CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        RAISE EXCEPTION USING message = '%s', hint = 'Versuch''s "später"', errcode = 'P0123';
    END $$;
    CREATE TRIGGER guard BEFORE INSERT ON outbox.relay FOR EACH ROW EXECUTE FUNCTION guard();
"""


def run_into_trouble(stage):
    """An error ends the keeper, an event finds no queue, and an error ends the lane. Returns the event's id and when it
    began."""
    stage.pg.execute(GUARD % REFUSAL)
    began = datetime.now(timezone.utc)
    event_id = stage.pg.value("SELECT outbox.emit(%s, '{}')", (TYPE,))
    wait_until(lambda: "sagt der W" in everything(stage.pg), 20, "the keeper's error is in the log")
    stage.pg.execute("DROP FUNCTION guard CASCADE")
    wait_until(lambda: str(event_id) in everything(stage.pg), 30, "the event is in the log")
    lane = stage.lane_pid()
    stage.pg.execute("ALTER TABLE outbox.progress RENAME outstanding TO unsettled")
    stage.pg.execute("SELECT pg_terminate_backend(%s)", (lane,))
    wait_until(lambda: "outstanding" in everything(stage.pg), 20, "the lane's error is in the log")
    return str(event_id), began


def collected(pg, kind):
    return "".join(path.read_text(encoding="utf-8") for path in sorted((pg.data / "log").glob(f"*.{kind}")))


def everything(pg):
    return pg.log_text() + collected(pg, "log") + collected(pg, "json")


def assert_told(lines, event_id, began):
    """The three troubles are among the lines, as they happened."""
    refused = next(line for line in lines if line["message"] == REFUSAL)    # the keeper may have tried again
    assert refused["error_severity"] == "ERROR" and refused["state_code"] == "P0123"
    assert refused["hint"] == 'Versuch\'s "später"' and refused["dbname"] == "postgres"
    assert refused["backend_type"] == "outbox_relay keeper" and "relay" not in refused

    unroutable, = (line for line in lines if line.get("event_id") == event_id)
    assert (unroutable["relay"], unroutable["lane"]) == ("default", 0)
    assert unroutable["error_severity"] == "WARNING" and "Bind a queue" in unroutable["hint"]
    assert unroutable["message"].startswith(f"outbox_relay: relay default/0: event {event_id}: no queue takes it")
    assert f'routing key "{TYPE}"' in unroutable["message"]

    ended = next(line for line in lines if line["error_severity"] == "ERROR" and "outstanding" in line["message"])
    assert (ended["relay"], ended["lane"], ended["state_code"]) == ("default", 0, "42703")
    times = [datetime.strptime(line["timestamp"], "%Y-%m-%d %H:%M:%S.%f UTC").replace(tzinfo=timezone.utc)
             for line in (refused, unroutable, ended)]
    assert began - timedelta(milliseconds=1) <= times[0] < times[1] < times[2] <= datetime.now(timezone.utc)


@pytest.mark.server(bound=False, outbox_relay__log_format="json")
def test_with_log_format_json_each_line_of_a_worker_is_an_object_with_its_relay_lane_and_event(stage):
    trouble = run_into_trouble(stage)
    text = stage.pg.log_text()
    assert_told([json.loads(line) for line in text.splitlines() if line.startswith("{")], *trouble)
    assert "] outbox_relay" not in text, "no worker writes a line of the server's form"

    # What a database of another encoding says is UTF-8 as well.
    stage.pg.execute("CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
    stage.pg.execute("CREATE EXTENSION outbox_relay", dbname="latin")
    stage.pg.execute(GUARD % "Wächter", dbname="latin")
    stage.pg.execute("SELECT outbox.emit('a.b', '{}')", dbname="latin")
    wait_until(lambda: '"dbname":"latin"' in stage.pg.log_text(), 20, "the keeper's error is in the log")
    assert '"message":"W?chter"' in stage.pg.log_text()

    # Syslog and csvlog have forms of their own.
    stage.pg.set(log_destination="stderr,csvlog")
    wait_until(lambda: "] outbox_relay lane ERROR:  column" in stage.pg.log_text(), 20, "the lane's error is in the log as text")


@pytest.mark.server(bound=False, outbox_relay__log_format="json", logging_collector="on", log_destination="stderr,jsonlog")
@pytest.mark.core
def test_the_jsonlog_of_the_server_has_the_same_objects_among_its_own(stage):
    trouble = run_into_trouble(stage)
    stage.pg.stop()
    lines = [json.loads(line) for line in collected(stage.pg, "json").splitlines()]
    assert_told(lines, *trouble)
    assert any(line["backend_type"] == "postmaster" for line in lines)
    assert_told([json.loads(line) for line in collected(stage.pg, "log").splitlines() if line.startswith("{")], *trouble)


@pytest.mark.server(bound=False)
def test_as_text_an_error_that_ends_a_lane_names_its_relay_too(stage):
    event_id, _ = run_into_trouble(stage)
    text = stage.pg.log_text()
    assert f"WARNING:  outbox_relay: relay default/0: event {event_id}: no queue takes it" in text
    error = text.index('ERROR:  column "outstanding" does not exist')
    assert "CONTEXT:  relay default/0\n" in text[error:]
    assert text.count("CONTEXT:  relay") == text.count('ERROR:  column "outstanding"'), "our own lines name it already"
