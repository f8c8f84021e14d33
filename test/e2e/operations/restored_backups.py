"""A server that is restored from a physical backup starts paused. server_copies.py has the other copies, and failovers."""

import re
import socket
import time
from contextlib import closing, suppress

import pytest

from harness import handlers, processes, releases, sources
from harness.pages import blocks, problem_sections, section
from harness.receiver import create_webhook, first_arrivals, in_order, wait_webhook
from harness.server_copies import LOOPBACK, backup_of, delivers
from harness.waiting import wait_until

((_, RESUME),) = blocks(section("how-to/operations.md", "### Recover production"))


@pytest.fixture
def pg(brokerless, receiver):
    create_webhook(brokerless, receiver, "w")
    return brokerless


@pytest.mark.core
def test_a_restored_server_connects_to_nothing_and_then_delivers_what_waited(start_installed, make_server, receiver):
    """The broker and the source are a socket that accepts nothing, so any connection stays in its queue."""
    def connections():
        found = 0
        with suppress(BlockingIOError):
            while listener.accept()[0].close() is None:
                found += 1
        return found

    with closing(socket.create_server(("127.0.0.1", 0), backlog=100)) as listener:
        listener.setblocking(False)
        port, settings = listener.getsockname()[1], {"outbox_relay__retention": "1s", "max_worker_processes": 16}
        settings["outbox_relay__amqp_url"] = f"amqp://127.0.0.1:{port}"
        original = start_installed(**LOOPBACK, outbox_relay__databases="none", max_worker_processes=16)
        source = sources.open_source(make_server(shared_preload_libraries=""))
        sources.prepare(original, source)
        sources.adopt(original)
        archive = original.directory / "archived"
        original.execute(handlers.SCHEMA + f"""
            DO $$ BEGIN EXECUTE format('ALTER SERVER %I OPTIONS (SET port ''{port}'')',
                                 (SELECT srvname FROM pg_foreign_server)); END $$;
            SELECT outbox.create_relay('app', '{{"consumer": "postgres"}}'), outbox.archive_to('{{"command": "cat >> {archive}"}}'),
                   outbox.schedule('k', now(), 'due', '{{}}')""")
        handlers.create_inbox(original, "q")
        handlers.emit(original, 1)
        handlers.create_relay(original)
        for name in "w", "unpaid":
            create_webhook(original, receiver, name, event_types="t")
        original.execute("SELECT outbox.pause_destination('webhook', 'unpaid', 'on purpose')")
        handlers.emit(original, 3, 5)

        copy = backup_of(original, make_server, **settings).start()
        assert copy.execute("SELECT * FROM outbox.receive('app', wait => '0')") == []
        wait_until(lambda: copy.execute("TABLE outbox.restore_pause"))
        copy.restart("immediate")
        time.sleep(2)
        assert (connections(), receiver.requests, handlers.calls(copy)) == (0, [], 0)
        assert copy.value("SELECT count(*) FROM outbox.scheduled") == 1 and copy.value("SELECT outbox.archive_is_paused()")
        severity = "SELECT severity FROM outbox.problems() WHERE problem = 'restored from a backup'"
        assert copy.value(severity) == "failing"

        assert RESUME in problem_sections()["restored from a backup"]
        copy.execute("SELECT outbox.resume_destination('relay', 'app')")
        assert copy.value("SELECT outbox.archive_is_paused()")
        copy.execute(RESUME)
        assert first_arrivals(receiver.wait(15, "/w")) == in_order(3, 5)
        wait_until(lambda: handlers.calls(copy) == 16 and not copy.execute("TABLE outbox.scheduled") and connections())
        assert copy.execute("SELECT name FROM outbox.destinations WHERE state = 'paused'") == [("unpaid",)]
        assert not copy.value("SELECT outbox.archive_is_paused()") and not copy.execute(severity)


def test_each_restore_pauses_once_and_a_standby_never(pg, make_server, receiver):
    copy = backup_of(pg, make_server).start()
    assert not delivers(copy, receiver)
    copy.execute("CREATE DATABASE later")
    copy.execute(f"CREATE EXTENSION outbox_relay; SELECT outbox.create_webhook('w', '{receiver.url}')", dbname="later")
    assert delivers(copy, receiver, "later")
    copy.execute(RESUME)
    assert delivers(copy.restart("immediate"), receiver)
    assert not delivers(backup_of(copy, make_server).start(), receiver)
    standby = backup_of(copy, make_server, as_standby=True)
    processes.run([str(standby.bin / "postgres"), "-D", str(standby.data), "-C", "port"], check=False)
    standby.start_standby(copy)
    copy.stop()
    standby.execute("SELECT pg_promote()")
    assert delivers(standby, receiver) and delivers(standby.restart("immediate"), receiver)


def test_the_resume_delivers_a_tenants_long_backlog_and_keeps_the_report_of_a_loss(brokerless, make_server, receiver):
    brokerless.execute("""SELECT outbox.create_relay('app', '{"consumer": "postgres", "event_types": "none"}');
                          UPDATE outbox.relay SET lost_at = now() WHERE name = 'app'""")
    create_webhook(brokerless, receiver, "w", workspace_id=7)
    copy = backup_of(brokerless, make_server, outbox_relay__retention="1s").start()
    copy.execute("SELECT outbox.emit('t', '{}', workspace_id => '7') FROM generate_series(1, 150)")
    wait_until(lambda: copy.execute("SELECT 1 FROM outbox.slices WHERE state <> 'writing' AND size > 0 AND kept_by <> '{}'"))
    receiver.answer = lambda _: time.sleep(0.1) or 200
    copy.execute(RESUME)
    wait_webhook(copy, "w", "delivered + dropped = 150")
    assert copy.execute("SELECT dropped, (SELECT count(lost_at) FROM outbox.relay) FROM outbox.webhooks") == [(0, 1)]


def test_no_pause_is_left_that_the_manuals_step_cannot_end(start_installed, make_server, receiver):
    pg = start_installed(**LOOPBACK)
    create_webhook(pg, receiver, "old")
    pg.execute("SELECT outbox.schedule('k', now() + '1 day', 't', '{}')")
    pg.execute("CREATE DATABASE model")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="model")
    copy = backup_of(pg, make_server).start()
    copy.execute("SELECT outbox.drop_webhook('old')")
    copy.execute("CREATE DATABASE tenant TEMPLATE model")
    for name in "postgres", "tenant":
        copy.execute(f"SELECT outbox.create_webhook('w', '{receiver.url}')", dbname=name)
        assert copy.execute("SELECT id FROM outbox.paused_by_restore WHERE id IN (0, 1)", dbname=name) == []


def test_single_user_mode_hides_no_restore_and_a_leftover_signal_file_invents_none(pg, make_server, receiver):
    copy = backup_of(pg, make_server)
    copy.set()
    processes.run([str(copy.bin / "postgres"), "--single", "-D", str(copy.data), "postgres"])
    assert not delivers(copy.start(), receiver)
    standby = backup_of(pg, make_server, as_standby=True, restore_command="false")
    (standby.data / "recovery.signal").touch()
    standby.start_standby(pg)
    pg.stop()
    standby.execute("SELECT pg_promote()")
    assert delivers(standby.restart(), receiver) and delivers(standby.restart(), receiver)


def test_a_crash_before_the_first_keeper_and_a_lack_of_worker_slots_change_nothing(pg, make_server, receiver):
    names = [f"tenant{number}" for number in range(4)]
    pg.set(outbox_relay__databases="none")
    wait_until(lambda: not pg.pids("outbox_relay keeper"))
    for name in names:
        pg.execute(f"CREATE DATABASE {name}")
        pg.execute(f"CREATE EXTENSION outbox_relay; SELECT outbox.create_webhook('w', '{receiver.url}'), outbox.emit('t', '{{}}')",
                   dbname=name)
    copy = backup_of(pg, make_server, outbox_relay__databases="none", max_worker_processes=8).start()
    assert not (copy.data / "backup_label").exists()
    copy.crash(frozen=processes.children(copy.process.pid))
    copy.settings |= {"outbox_relay.databases": "", "max_worker_processes": 4}
    copy.start()
    wait_until(lambda: all(copy.execute("TABLE outbox.restore_pause", dbname=name) for name in names), 60)
    assert receiver.requests == []


def test_the_backup_of_an_updated_database_is_paused_unless_the_setting_is_off(make_server, receiver):
    pg = make_server(**LOOPBACK).start()
    releases.install_catalog(pg, "1.5")
    rehearsal = backup_of(pg, make_server).start()
    releases.update(rehearsal)
    assert rehearsal.execute("TABLE outbox.paused_by_restore")
    releases.update(pg)
    create_webhook(pg, receiver, "w")
    assert not delivers(backup_of(pg, make_server).start(), receiver)
    copy = backup_of(pg, make_server, outbox_relay__pause_restored="off").start()
    assert delivers(copy, receiver)
    copy.set(outbox_relay__pause_restored=None)
    assert delivers(copy.restart(), receiver)


def test_the_backup_of_a_database_from_a_schema_dump_is_paused(pg, make_server, receiver):
    pg.execute("CREATE DATABASE loaded")
    pg.run_client("pg_dump", "--schema-only", "-f", pg.directory / "dump")
    pg.psql("-f", pg.directory / "dump", dbname="loaded")
    pg.execute(f"SELECT outbox.create_webhook('w', '{receiver.url}')", dbname="loaded")
    assert not delivers(backup_of(pg, make_server).start(), receiver, "loaded")


@pytest.mark.long
@pytest.mark.parametrize("mode", [(), ("--link",)], ids=["copy", "link"])
def test_pg_upgrade_pauses_nothing_and_ends_no_pause(pg, make_server, receiver, mode):
    copy = backup_of(pg, make_server).start()
    assert not delivers(copy, receiver)
    assert delivers(pg, receiver)
    for server, expected in (copy, False), (pg, True):
        server.stop()
        assert delivers(make_server(**LOOPBACK).upgrade(server, *mode).start(), receiver) == expected


@pytest.mark.long
@pytest.mark.parametrize("kind, expected", [("default", False), ("immediate", False), ("standby", True)])
def test_pgbackrest_restores_a_paused_primary_and_a_standby_that_can_take_over(pg, make_server, receiver, kind, expected):
    def pgbackrest(server, *arguments):
        processes.run(["pgbackrest", f"--config={file}", "--stanza=app", f"--pg1-path={server.data}", *arguments])

    file = pg.directory / "pgbackrest.conf"
    file.write_text(f"[global]\nrepo1-path={pg.directory}/repo\nlock-path={pg.directory}/lock\nlog-level-file=off\nstart-fast=y\n"
                    f"compress-type=none\n[app]\npg1-path={pg.data}\npg1-port={pg.port}\npg1-socket-path={pg.directory}\n")
    pg.set(archive_mode="on", archive_command=f"pgbackrest --config={file} --stanza=app archive-push %p")
    pg.restart()
    pgbackrest(pg, "stanza-create")
    pgbackrest(pg, "backup")
    copy = make_server(**LOOPBACK)
    processes.run(["find", str(copy.data), "-mindepth", "1", "-delete"])
    pgbackrest(copy, "restore", f"--type={kind}", "--archive-mode=off", *["--target-action=promote"] * (kind == "immediate"))
    written = re.findall(r"^(restore_command|recovery_\w+) = '(.*)'$", (copy.data / "postgresql.auto.conf").read_text(),
                         re.MULTILINE)
    copy.settings |= dict(written)      # the harness writes that file anew
    copy.start()
    if kind == "standby":
        copy.execute("SELECT pg_promote()")
    assert delivers(copy, receiver) == expected
