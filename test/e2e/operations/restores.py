"""What is restored or copied: a relay publishes another log's events to nobody until somebody says so, and goes on from its
own record otherwise. The broker is the same for original and copy; a consumer counts."""

import time

import pytest

from harness import processes
from harness.consumer import read_queue
from harness.handlers import emit
from harness.receiver import create_webhook, wait_webhook
from harness.sql_edition import warnings_of
from harness.stage import Stage
from harness.waiting import wait_until

PAUSED = "came with a dump or a copied database"


def dump(pg):
    path = pg.directory / "dump"
    pg.run_client("pg_dump", "-Fc", "-f", str(path))
    return str(path)


@pytest.mark.core
def test_a_dump_restored_on_another_server_publishes_nothing_until_it_is_resumed(stage, make_server):
    stage.write(20)
    stage.wait_settled()
    stage.read()
    other = Stage(make_server(outbox_relay__amqp_url=stage.broker.url()).start(), stage.broker)
    other.pg.run_client("pg_restore", "--exit-on-error", "-d", "postgres", dump(stage.pg))
    database = "SELECT oid FROM pg_database WHERE datname = current_database()"
    assert stage.pg.value(database) == other.pg.value(database), "equal OIDs tell nothing"

    other.pg.execute("UPDATE item SET version = version + 1")
    paused = other.wait_state("paused")
    assert paused["detail"].startswith(PAUSED) and paused["backlog"] == 20
    wait_until(lambda: "is paused because it was restored from a dump" in other.pg.log_text(), 10, "the log has a warning")
    assert read_queue(stage.broker, stage.queue, (), quiet=2) == []

    other.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    report = other.report()
    assert report.exact() and report.received == 20, report


def test_a_relay_that_was_dropped_does_not_come_back_with_a_dump(stage, make_server):
    stage.pg.execute("SELECT outbox.create_relay('own', '{}')")
    stage.pg.execute("SELECT outbox.drop_relay('default')")
    stage.pg.execute("SELECT outbox.drop_relay('own')")
    copy = make_server().start()
    copy.run_client("pg_restore", "--exit-on-error", "-d", "postgres", dump(stage.pg))
    copy.execute("SELECT outbox.emit('t', '1')")
    wait_until(lambda: "outbox_relay keeper" in str(copy.execute("SELECT backend_type FROM pg_stat_activity")), 20, "its keeper is there")
    assert copy.execute("SELECT name FROM outbox.relay") == copy.execute("SELECT relay FROM outbox.stats()") == []


def test_a_dump_restored_over_its_own_database_publishes_nothing_until_it_is_resumed(stage):
    stage.write(20)
    stage.wait_settled()
    stage.read()
    stage.received.clear()
    stage.pg.run_client("pg_restore", "--exit-on-error", "--clean", "--if-exists", "-d", "postgres", dump(stage.pg))
    stage.pg.execute("UPDATE item SET version = version + 1")
    assert stage.wait_state("paused")["detail"].startswith(PAUSED)
    assert read_queue(stage.broker, stage.queue, (), quiet=2) == []
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    report = stage.report()
    assert report.exact() and report.received == 20, report


def test_a_copied_database_publishes_nothing_until_it_is_resumed_and_then_what_is_its_own(stage):
    stage.write(20)
    stage.wait_settled()
    stage.read()
    stage.pg.execute("CREATE DATABASE copy TEMPLATE postgres", dbname="template1")
    stage.pg.execute("SELECT outbox.emit('copy.made', '{}')", dbname="copy")
    detail = "SELECT detail FROM outbox.stats() WHERE state = 'paused'"
    wait_until(lambda: (stage.pg.execute(detail, dbname="copy") or [("",)])[0][0].startswith(PAUSED), 20, "it is paused")
    assert read_queue(stage.broker, stage.queue, (), quiet=2) == []
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')", dbname="copy")
    made = stage.pg.execute("SELECT event_id::text FROM outbox.event WHERE event_type = 'copy.made'", dbname="copy")
    assert [(message.event_id,) for message in read_queue(stage.broker, stage.queue, {made[0][0]})] == made
    stage.write(20)
    assert stage.report().exact()


@pytest.mark.parametrize("copy_by, end", [
    ("dump", "resume_destination('relay', 'app')"), ("template", """archive_to((SELECT options FROM outbox.archive))""")])
def test_a_copy_keeps_its_events_out_of_the_archive_until_it_is_told(start_installed, copy_by, end):
    def run(sql):
        return pg.execute(sql, dbname="copy")

    pg = start_installed(outbox_relay__retention="1s")
    file = pg.directory / "archived"
    pg.execute(f"""SELECT outbox.drop_relay('default'), outbox.archive_to('{{"command": "cat >> {file}"}}'),
                          outbox.create_relay('app', '{{"consumer": "postgres", "event_types": "none"}}')""")
    pg.execute("CREATE DATABASE copy TEMPLATE " + ("postgres" if copy_by == "template" else "template0"), dbname="template1")
    if copy_by == "dump":
        pg.run_client("pg_restore", "--exit-on-error", "-d", "copy", dump(pg))
    run("SELECT outbox.emit('scrubbed', '{}')")
    wait_until(lambda: run("SELECT 1 FROM outbox.problems() WHERE problem = 'archive fails'"))
    run("""SELECT outbox.create_relay('new', '{"consumer": "postgres"}'), outbox.resume_destination('relay', 'new'), outbox.drop_relay('new')""")
    wait_until(lambda: run("SELECT 1 FROM outbox.slices WHERE 'archive' = ANY (kept_by) OR kept_by::text ~ 'app'"))
    time.sleep(1.5)
    assert not file.exists()
    assert run("SELECT outbox.archive_is_paused()") == [(True,)]
    run(f"SELECT outbox.{end}")
    run("SELECT outbox.drop_relay('app')")
    wait_until(lambda: file.exists() and "scrubbed" in file.read_text())
    assert run("SELECT 1 FROM outbox.problems() WHERE problem = 'archive fails'") == []


def test_the_resume_after_a_dump_without_the_events_of_a_backlog_reports_their_loss(brokerless, make_server, receiver):
    def health():
        return copy.execute("SELECT problem FROM outbox.problems()")

    create_webhook(brokerless, receiver, "w")
    brokerless.execute("SELECT outbox.pause_destination('webhook', 'w')")
    emit(brokerless, 20)
    wait_webhook(brokerless, "w", "deferred = 20")
    copy = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    copy.run_client("pg_restore", "--exit-on-error", "-d", "postgres", dump(brokerless))
    copy.execute("DELETE FROM outbox.webhook_overflow")     # which the dump of an earlier release lacks
    with copy.connect() as session:
        warnings = warnings_of(session)
        session.execute("SELECT outbox.resume_destination('webhook', 'w')")
        wait_webhook(copy, "w", "(backlog, delivered, dropped) = (0, 0, 20)")
        assert (warnings, health()) == ([], [("webhook overflow",)])
    copy.execute("SELECT outbox.resume_destination('webhook', 'w')")
    wait_until(lambda: health() == [])


@pytest.fixture
def archive(workdir):
    """Settings by which a server archives its WAL, and those by which another is restored from there."""
    directory = workdir / "archive"
    directory.mkdir()
    processes.own(directory)
    return ({"archive_mode": "on", "archive_command": f"cp %p {directory}/%f"},
            {"restore_command": f"cp {directory}/%f %p"})


def test_a_server_restored_to_a_point_in_time_sends_again_what_was_not_on_record_and_says_from_where(
        stage, make_server, archive):
    archiving, restoring = archive
    stage.pg.settings.update(archiving)
    stage.pg.restart()
    stage.write(20)
    stage.wait_settled()
    restored = Stage(make_server(outbox_relay__amqp_url=stage.broker.url(), **restoring), stage.broker)
    restored.pg.base_backup(stage.pg)
    (restored.pg.data / "standby.signal").rename(restored.pg.data / "recovery.signal")
    with stage.pg.connect() as writer, stage.pg.connect(autocommit=False) as holder:
        holder.execute("LOCK TABLE outbox.progress IN SHARE MODE")
        writer.execute("UPDATE item SET version = version + 1 WHERE id <= 5")
        _, sent = stage.read()
        assert len(sent) == 25 and {message.headers["outbox-epoch"].split("/")[1] for message in sent} == {"1"}
        writer.execute("SELECT pg_create_restore_point('sent, not recorded')")
        writer.execute("UPDATE item SET version = version + 1 WHERE id = 6")
    stage.wait_settled()
    stage.read()
    stage.pg.stop()

    restored.pg.settings |= {"recovery_target_name": "sent, not recorded", "recovery_target_action": "promote"}
    restored.pg.start()
    wait_until(lambda: not restored.pg.value("SELECT pg_is_in_recovery()"), 30, "it is promoted")
    restored.pg.resume_restored().execute("UPDATE item SET version = version + 1 WHERE id = 7")
    restored.wait_settled()
    again = read_queue(stage.broker, stage.queue, ())
    unrecorded = [message.event_id for message in sent[20:]]
    assert [message.event_id for message in again[:5]] == unrecorded
    assert len(again) == 6 and {message.headers["outbox-epoch"].split("/")[1] for message in again} == {"2"}
    for _ in range(2):
        assert restored.pg.log_text().count("on an earlier timeline") == 1
        restored.pg.restart()
        restored.write(1)
        restored.wait_settled()


def test_a_restored_base_backup_goes_on_from_its_record(stage, make_server):
    stage.write(20)
    stage.wait_settled()
    restored = Stage(make_server(outbox_relay__amqp_url=stage.broker.url()), stage.broker)
    restored.pg.base_backup(stage.pg)
    (restored.pg.data / "standby.signal").unlink()
    stage.write(20)
    stage.wait_settled()
    stage.read()
    stage.pg.stop()

    restored.pg.start().resume_restored()
    restored.write(20)
    restored.received = stage.received[:20]
    report = restored.report()
    assert report.exact() and report.committed == 40, report
