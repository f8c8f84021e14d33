"""pg_stat_activity tells what each worker does and waits for."""

import threading

import pytest

from harness.waiting import wait_until


def shown_name(pg, event):
    """Before PostgreSQL 17, the wait events of extensions have no names."""
    return event if pg.version_number() >= 170000 else "Extension"


def wait_shown(pg, worker, query, event):
    event = shown_name(pg, event)
    wait_until(lambda: pg.value("SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'outbox_relay ' || %s"
                                " AND starts_with(query, %s) AND wait_event_type = 'Extension' AND wait_event = %s)",
                                (worker, query, event)),
               20, f"the {worker} shows {query!r} and waits for {event}", interval=0.02)


def test_each_worker_shows_what_it_waits_for(stage):
    wait_shown(stage.pg, "launcher", "waiting for databases to look after", "OutboxLauncher")
    wait_shown(stage.pg, "keeper", "waiting for the first event", "OutboxKeeper")
    stage.write(1)
    wait_shown(stage.pg, "keeper", "looking after lanes and slices", "OutboxKeeper")
    wait_shown(stage.pg, "lane", "idle", "OutboxEvents")
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_rate": 1}')""")
    stage.write(5)
    wait_shown(stage.pg, "lane", "throttled", "OutboxBackpressure")
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_rate": null}')""")
    stage.wait_settled()
    with stage.broker.suspended():
        stage.write(1)
        wait_shown(stage.pg, "lane", "relaying", "OutboxConfirms")
        stage.pg.execute("SELECT outbox.reclaim('0')")
        wait_shown(stage.pg, "lane", "connecting: 127.0.0.1:", "OutboxConnect")
        wait_shown(stage.pg, "lane", "backing off: ", "OutboxRetry")


@pytest.mark.server(outbox_relay__retention="1s", connected=False)
def test_so_do_the_archiver_and_who_waits_in_drain(stage):
    stage.write(1)
    waiting = threading.Thread(target=lambda: stage.pg.psql("-c", "CALL outbox.drain_destination('relay', 'default', '30 seconds')", check=False))
    waiting.start()
    event = shown_name(stage.pg, "OutboxDrain")
    wait_until(lambda: stage.pg.value("SELECT EXISTS (SELECT FROM pg_stat_activity WHERE query LIKE 'CALL outbox.drain%%' AND wait_event = %s)",
                                      (event,)), 20, "the session shows that it drains")
    stage.connect_broker()
    waiting.join()
    stage.pg.execute("""SELECT outbox.archive_to('{"command": "sleep 30"}')""")
    wait_shown(stage.pg, "archiver", "waiting for the archive's command", "OutboxArchive")
