"""The backlog and the kept events in the SQL edition's outbox.metrics(). `bob` has only the purpose "operator"."""

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from harness import roles, sql_edition
from harness.waiting import wait_until

INSERT = """INSERT INTO outbox.sql_edition_event (event_type, payload, initiator_type, created_at)
            SELECT 't', '{}', 'USER', now() - %s::interval FROM generate_series(1, %s)"""
ROWS_READ = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'sql_edition_event'"


@pytest.fixture
def pg(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(server, "ann", "SELECT outbox.grant_access('bob', 'operator')")
    return server


def gauges(pg):
    ((text,),) = roles.run(pg, "bob", "SELECT outbox.metrics()")
    values = {sample.name: sample.value for family in text_string_to_metric_families(text) for sample in family.samples}
    return [values[f"outbox_source_{name}"] for name in ("backlog", "oldest_pending_seconds", "kept_bytes")]


def test_the_gauges_follow_the_events_also_on_a_standby(pg, make_server):
    backlog, age, empty_size = gauges(pg)
    assert (backlog, age) == (0, 0)
    pg.execute(INSERT, ("1 hour", 500))
    pg.execute("SELECT setval('outbox.sql_edition_event_id_seq', 5000)")
    pg.execute(INSERT, ("0", 500))
    expected = [1000, pytest.approx(3600, abs=120), empty_size]
    assert gauges(pg) == expected
    standby = make_server(shared_preload_libraries="")
    standby.base_backup(pg)
    standby.start_standby(pg)
    assert gauges(standby) == expected
    pg.execute(sql_edition.KEEP_EVENTS)
    wait_until(lambda: gauges(standby)[:2] == [0, 0])
    assert gauges(standby)[2] > empty_size + 100_000


def test_a_backlog_is_not_read_although_the_statistics_show_an_empty_table(pg):
    pg.execute("ALTER TABLE outbox.sql_edition_event SET (autovacuum_enabled = off)")
    pg.execute(INSERT, ("0", 3000))
    pg.execute("DELETE FROM outbox.event")
    pg.execute("VACUUM ANALYZE outbox.sql_edition_event")
    pg.execute(INSERT, ("0", 20_000))
    assert gauges(pg)[0] == 20_000
    with pg.connect(autocommit=False) as session:
        session.execute("SELECT outbox.metrics()")
        assert session.execute(ROWS_READ).fetchone()[0] < 1100
