"""No restart or failover pauses a server, and each kind of copy does. patroni_failover.py has Patroni's failovers."""

import shutil
import socket
import subprocess
import time
from contextlib import closing, contextmanager

import psycopg
import pytest

from harness import handlers, processes
from harness.receiver import create_webhook, first_arrivals, in_order
from harness.server_copies import LOOPBACK, PROBLEM, STORED, backup_of, delivers
from harness.stage import Stage
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless, receiver):
    create_webhook(brokerless, receiver, "w")
    assert delivers(brokerless, receiver)
    return brokerless


@pytest.fixture
def standby(pg, make_server):
    return backup_of(pg, make_server, as_standby=True).start_standby(pg)


def follow(standby, upstream):
    standby.set(primary_conninfo=upstream)
    wait_until(lambda: standby.value("SHOW primary_conninfo") == upstream)


def assert_paused_until_the_resume(copy, receiver, evidence):
    """Nothing else may be sending to the receiver."""
    wait_until(lambda: copy.execute(STORED), 90)
    receiver.requests = []
    handlers.emit(copy, 3, 5)
    copy.restart("immediate")
    time.sleep(1)
    ((severity, detail),) = copy.execute(PROBLEM)
    assert severity == "failing" and evidence in detail and "outbox.resume_restored()" in detail
    assert evidence in copy.log_text() and receiver.requests == []
    copy.resume_restored()
    assert first_arrivals(receiver.wait(15)) == in_order(3, 5)
    assert delivers(copy.restart(), receiver) and not copy.execute(PROBLEM)


# Nothing may pause.

@pytest.mark.core
def test_a_restart_a_crash_and_a_volume_at_another_path_pause_nothing(pg, receiver):
    assert delivers(pg.restart(), receiver)
    assert delivers(pg.kill(pg.pids("outbox_relay keeper")[0]), receiver)
    pg.crash()
    pg.data = pg.data.rename(pg.directory / "mounted")
    processes.run(["chmod", "-R", "u+w", str(pg.data)])     # as a container's entry point touches every file
    assert delivers(pg.start(), receiver)


@pytest.mark.parametrize("upstream", ["is down", "is silent", "is this server", "is a standby", "is another system"])
def test_a_failover_pauses_nothing_when_the_former_address(pg, standby, make_server, receiver, note, upstream):
    pg.stop()
    with closing(socket.create_server(("127.0.0.1", 0))) as silent:
        if upstream == "is silent":
            follow(standby, f"host=127.0.0.1 port={silent.getsockname()[1]}")
        elif upstream == "is this server":
            follow(standby, standby.dsn())
        elif upstream == "is a standby":
            (pg.data / "standby.signal").touch()
            pg.start()
        elif upstream == "is another system":
            other = make_server()
            shutil.rmtree(other.data)
            follow(standby, other.create().start().dsn())
        standby.execute("SELECT pg_promote()")
        began = time.monotonic()
        assert delivers(standby, receiver)
    note(f"delivers {time.monotonic() - began:.1f} s after the promotion")
    assert "holding all events" not in standby.log_text()


def test_a_promoted_standby_waits_only_until_its_primary_is_stopped(pg, standby, receiver):
    standby.execute("SELECT pg_promote()")
    receiver.requests = []
    # None of this may turn the wait into a pause.
    standby.execute("""SELECT outbox.create_relay('app', '{"consumer": "postgres"}'), outbox.resume_destination('webhook', 'w')""")
    handlers.emit(standby, 1)
    for restarts in 1, 2:
        wait_until(lambda count=restarts: standby.log_text().count("holding all events") == count)
        assert standby.execute("SELECT * FROM outbox.receive('app', wait => '0')") == [] and receiver.requests == []
        assert standby.value(PROBLEM) == "degraded"
        assert "no keeper" not in standby.value("SELECT reasons::text FROM outbox.health()")
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            standby.resume_restored()
        if restarts == 1:
            standby.restart()
    pg.stop()
    assert delivers(standby, receiver) and not standby.execute(PROBLEM)
    pg.start()
    assert delivers(standby.restart(), receiver)


def test_a_standby_that_loses_its_signal_file_waits_for_a_primary_but_not_for_itself(pg, standby, receiver):
    standby.stop()
    (standby.data / "standby.signal").unlink()
    standby.start()
    wait_until(lambda: "holding all events" in standby.log_text())
    standby.stop()
    standby.settings["primary_conninfo"] = standby.dsn()
    assert delivers(standby.start(), receiver)


def test_a_standby_that_was_made_with_cp_can_take_over(pg, make_server, receiver):
    pg.stop()
    standby = make_server(**LOOPBACK)
    shutil.rmtree(standby.data)
    processes.run(["cp", "-a", str(pg.data), str(standby.data)])
    (standby.data / "standby.signal").touch()
    standby.start_standby(pg).execute("SELECT pg_promote()")
    assert delivers(standby, receiver) and delivers(standby.restart(), receiver)


# Copies pause.

@pytest.mark.parametrize("command", [
    pytest.param("cp -a {0} {1}", id="cp"),
    pytest.param("rsync -a {0}/ {1}", id="rsync", marks=pytest.mark.long),
    pytest.param("mkdir -m 700 {1} && tar -C {0} -c . | tar -C {1} -x", id="tar", marks=pytest.mark.long)])
@pytest.mark.core("cp")
def test_a_copy_of_the_files_sends_nothing_until_the_resume(pg, make_server, receiver, command):
    if subprocess.run(["stat", "-c", "%W", pg.data], capture_output=True, text=True, check=True).stdout.strip() == "0":
        pytest.skip("this file system has no birth times")
    pg.execute("CALL outbox.drain_destination('webhook', 'w')")
    pg.stop()
    copy = make_server(**LOOPBACK)
    shutil.rmtree(copy.data)
    processes.run(["sh", "-c", command.format(pg.data, copy.data)])
    assert_paused_until_the_resume(copy.start(), receiver, "data directory was copied")
    assert delivers(pg.start(), receiver)


@pytest.mark.long
def test_a_standby_that_is_promoted_beside_its_primary_sends_nothing_until_the_resume(pg, standby, receiver):
    pg.execute("CALL outbox.drain_destination('webhook', 'w')")
    pg.execute("CREATE TABLE replicated ()")
    wait_until(lambda: standby.value("SELECT to_regclass('replicated')"))
    follow(standby, "")
    standby.execute("SELECT pg_promote()")
    wait_until(lambda: "holding all events" in standby.log_text())
    pg.stop()
    time.sleep(2)
    pg.start()
    assert_paused_until_the_resume(standby, receiver, "former primary was still running")


def leases(stage):
    return stage.pg.value("SELECT count(*) FROM outbox.stats() WHERE state IN ('idle', 'relaying')")


def start_three_lanes(stage):
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"lanes": 3}')""")
    stage.write(30)
    wait_until(lambda: leases(stage) == 3)
    stage.wait_settled()


def assert_the_snapshot_gives_way(stage, snapshot):
    other = Stage(snapshot.start(), stage.broker)
    other.write(20)
    wait_until(lambda: snapshot.execute("SELECT 1 FROM outbox.restore_pause"), 90)
    assert "has held the RabbitMQ lease" in snapshot.execute(PROBLEM)[0][1]
    wait_until(lambda: not snapshot.pids("outbox_relay lane"))
    stage.pg.stop()
    snapshot.restart()
    time.sleep(2)
    stage.pg.start()
    stage.write(30)
    wait_until(lambda: leases(stage) == 3)
    stage.wait_settled()
    assert stage.report().exact() and not stage.pg.execute(PROBLEM)


@pytest.mark.server(outbox_relay__heartbeat=3)
def test_a_snapshot_beside_production_pauses_and_production_regains_its_leases(stage, make_server):
    start_three_lanes(stage)
    stage.pg.stop()
    snapshot = make_server(outbox_relay__amqp_url=stage.broker.url(), outbox_relay__heartbeat=1).snapshot(stage.pg)
    stage.pg.start()
    wait_until(lambda: leases(stage) == 3)
    assert_the_snapshot_gives_way(stage, snapshot)


@contextmanager
def mounted(image, pg):
    """The server's data directory is inside the image."""
    point = pg.directory / "volume"
    point.mkdir(exist_ok=True)
    if subprocess.run(["mount", "-o", "loop", image, point], check=False).returncode != 0:
        pytest.skip("it takes the right to mount a loop device")
    try:
        yield point / "data"
    finally:
        pg.destroy()
        subprocess.run(["umount", point], check=True)


@pytest.mark.long
def test_a_volume_on_another_device_goes_on_and_its_real_snapshot_pauses(stage, make_server):
    pg, snapshot = stage.pg, make_server(outbox_relay__amqp_url=stage.broker.url())
    image, copy = pg.directory / "image", snapshot.directory / "image"
    subprocess.run(["mkfs.ext4", "-q", "-I", "256", image, "300M"], check=True)
    pg.stop()
    with mounted(image, pg) as data:
        processes.own(data.parent)
        pg.move(data.parent)
        pg.start()
        start_three_lanes(stage)
        device = data.stat().st_dev
        pg.stop()
    shutil.copy(image, copy)
    with mounted(copy, snapshot) as snapshot.data, mounted(image, pg):
        assert data.stat().st_dev != device
        pg.start()
        wait_until(lambda: leases(stage) == 3)
        assert_the_snapshot_gives_way(stage, snapshot)


@pytest.mark.long
@pytest.mark.server(outbox_relay__heartbeat=1)
def test_a_server_that_has_held_a_lease_only_waits_for_it(stage):
    start_three_lanes(stage)
    lease = f"outbox_relay.lease.{stage.pg.value('SELECT log_id FROM outbox.installation')}.default.0"
    stage.pause()
    with stage.broker.connect() as other:
        other.channel().queue_declare(lease, exclusive=True)
        stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
        other.sleep(25)
        assert leases(stage) == 2 and not stage.pg.execute(PROBLEM)
    wait_until(lambda: leases(stage) == 3)
