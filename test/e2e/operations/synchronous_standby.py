"""With synchronous replication, nothing is published before the standby has it."""

import pytest

from harness.waiting import wait_until


@pytest.mark.core
def test_a_commit_that_a_restart_made_visible_waits_for_the_standby(stage, make_server):
    pg = stage.pg
    stage.write(1)
    stage.wait_settled()
    standby = make_server(wal_receiver_status_interval="1s")
    standby.base_backup(pg)
    pg.set(synchronous_standby_names="*")
    pg.restart()
    session = pg.connect()
    session.pgconn.send_query(b"UPDATE item SET version = version + 1")
    wait_until(lambda: pg.execute("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"), what="the commit waits")
    pg.crash()
    session.close()
    pg.start()
    assert pg.value("SELECT count(*) FROM outbox.event") == 2
    assert "synchronous standby" in stage.wait_state("holding")["detail"]
    assert stage.broker.depth(stage.queue) == 1

    standby.start_standby(pg)
    stage.write(100)
    assert stage.report().exact()
