"""One publisher only: a second server with the same log waits, says so, and publishes nothing."""

import time

import pytest

from harness.proxy import Proxy
from harness.stage import Stage
from harness.waiting import wait_until


@pytest.fixture
def copy(stage, make_server):
    """A physical copy of the stage's server, running beside it, that reaches the same broker."""
    def make():
        stage.wait_settled()
        stage.pg.stop()
        server = make_server(outbox_relay__amqp_url=stage.broker.url()).snapshot(stage.pg)
        stage.pg.start()
        stage.write(1)
        stage.wait_settled()
        server.start()
        return Stage(server, stage.broker)
    return make


@pytest.mark.core
def test_a_copy_publishes_nothing_until_the_original_is_gone(stage, copy):
    stage.write(50)
    other = copy()
    other.write(20)
    waiting = other.wait_state("waiting for lease")
    assert "another server, or a copy of this one, publishes for this relay" in waiting["detail"]
    assert "outbox_relay.lease." in waiting["detail"]
    before = waiting["published"]       # by the original: its statistics were copied, too
    wait_until(lambda: "Stop the server that should not publish" in other.pg.log_text(), 10, "the log has a warning")

    stage.write(50)
    stage.wait_settled()
    assert other.stats()["published"] == before
    assert stage.report().exact()

    # Promoted in the place of the other, it goes on by itself.
    stage.pg.stop()
    other.wait_settled(60)
    assert other.stats()["published"] >= before + 20


@pytest.mark.server(connected=False)
def test_a_lane_waits_until_the_broker_has_given_up_its_own_last_connection(stage):
    proxy = Proxy(stage.broker.port)
    try:
        stage.pg.set(outbox_relay__amqp_url=f"amqp://guest:guest@127.0.0.1:{proxy.port}/%2f")
        stage.write(20)
        stage.wait_settled()
        proxy.freeze()
        stage.write(20)
        wait_until(lambda: stage.pg.value("SELECT outbox.reclaim('0 seconds')") > 0, 30, "the lane gives up the connection")
        waiting = stage.wait_state("waiting for lease")
        assert "the last one of this lane" in waiting["detail"]
        proxy.cut()     # the broker would notice by itself, after missed heartbeats
        stage.wait_settled()
        report = stage.report()
        assert not (report.lost or report.phantom or report.out_of_order), report
        assert "publishes for this relay" not in stage.pg.log_text()
    finally:
        proxy.close()


def test_whoever_holds_the_lease_under_another_name_keeps_the_lane_out(stage):
    """As a copy does that went on when a node of a cluster died."""
    stage.write(20)
    stage.wait_settled()
    lease = next(line for line in stage.broker.ctl("list_queues", "name").splitlines() if ".lease." in line)
    stage.pause()
    with stage.broker.connect() as other:
        other.channel().queue_declare(lease + "-2", exclusive=True)
        stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
        assert lease + "-2" in stage.wait_state("waiting for lease")["detail"]
        before = stage.stats()["published"]
        stage.write(20)
        time.sleep(1)
        assert stage.stats()["published"] == before
    stage.wait_settled()
    assert stage.report().exact()


def test_two_databases_on_one_vhost_do_not_disturb_each_other(stage):
    stage.write(20)
    stage.wait_settled()
    stage.pg.execute("CREATE DATABASE second")
    stage.pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.alter_relay('default', '{"exchange": "outbox"}')""",
                     dbname="second")
    stage.pg.execute("SELECT outbox.emit('second.made', '{}') FROM generate_series(1, 20)", dbname="second")
    stage.wait_settled()
    wait_until(lambda: stage.pg.value("SELECT confirmed FROM outbox.stats() WHERE relay = 'default'",
                                      dbname="second") == 20, 30, "the second database's events are confirmed")
    leases = [line for line in stage.broker.ctl("list_queues", "name").splitlines() if ".lease." in line]
    assert len(set(leases)) == 2
