"""The files of monitoring/ as they stand: a real exporter, a real Prometheus, alerts that fire and clear again."""

import time

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families as openmetrics
from prometheus_client.parser import text_string_to_metric_families as classic

from harness import handlers, processes, roles, sql_edition
from harness.dashboard import panels
from harness.dead_letters import wait_dead
from harness.prometheus import FILES, PrometheusAtSource, PrometheusWithSqlExporter
from harness.receiver import create_webhook
from harness.waiting import wait_until

# What differs from one moment to the next.
SECONDS = ("outbox_lane_oldest", "outbox_lane_memory", "outbox_log_bytes")


def values(families):
    """{(name, labels): value} of ours."""
    return {(sample.name, frozenset((name, label) for name, label in sample.labels.items() if name != "server" and label)):
            sample.value for family in families for sample in family.samples
            if sample.name.startswith("outbox_") and not sample.name.startswith(SECONDS)}


def test_the_exporter_and_outbox_metrics_say_the_same(stage, prometheus):
    stage.write(500)
    stage.pg.execute(f"""SELECT outbox.alter_relay('default', '{{"watch_queues": "{stage.queue}"}}')""")
    wait_until(lambda: stage.pg.value("SELECT sum(messages) FROM outbox.queue_stats()") == 500, 20, "the queue is watched")
    stage.wait_settled()
    stage.pg.execute("SELECT outbox.create_relay('paused'); SELECT outbox.pause_destination('relay', 'paused')")
    stage.wait_state("paused", relay="paused")
    stage.pg.execute(handlers.SCHEMA)
    handlers.create_inbox(stage.pg, "missing")
    stage.pg.execute("SELECT outbox.pause_destination('inbox', 'in')")
    exported = values(classic(prometheus.exported()))
    own = values(openmetrics(stage.pg.value("SELECT outbox.metrics()")))
    assert len(own) > 100
    assert exported == own


def test_the_sql_exporter_gives_prometheus_the_same_series(stage):
    stage.pg.execute("""CREATE ROLE watcher LOGIN IN ROLE pg_monitor; SELECT outbox.create_relay('a "b"'), outbox.pause_destination('relay', 'a "b"')""")
    stage.write(500)
    stage.wait_settled()
    prometheus = PrometheusWithSqlExporter(stage.pg.directory / "prometheus",
                                           f"postgres://watcher@127.0.0.1:{stage.pg.port}/postgres?sslmode=disable")
    try:
        series = prometheus.start().query('{__name__=~"outbox_.*"}')
    finally:
        prometheus.stop()
    added = ("__name__", "job", "instance", "sql_job", "driver", "host", "user", "col")
    assert values(openmetrics(stage.pg.value("SELECT outbox.metrics()"))) == {
        (labels["__name__"], frozenset(item for item in labels.items() if item[0] not in added)): value
        for labels, value in series if not labels["__name__"].startswith((*SECONDS, "outbox_sampled_at"))}


def test_alerts_fire_and_clear_again(stage, prometheus, receiver, note):
    def wait_firing(*alerts):
        wait_until(lambda: prometheus.firing() == set(alerts), 90, f"the alerts that fire are {alerts or 'none'}")
        note(f"{time.monotonic() - began:.0f} s: {', '.join(sorted(kind or alert for alert, kind in alerts)) or 'all is well'}")

    began = time.monotonic()
    stage.write(100)
    stage.wait_settled()
    wait_firing()

    stage.broker.stop()
    stage.write(100)
    wait_firing(("OutboxFailing", None))
    stage.broker.start()
    wait_firing()

    stage.pg.execute(handlers.SCHEMA)
    handlers.create_inbox(stage.pg, "late")
    wait_firing(("OutboxFailing", None))
    stage.broker.declare("late", exchange="")
    wait_firing()

    create_webhook(stage.pg, receiver, "a", event_types="none", critical=False)     # loopback is not allowed
    stage.pg.execute("SELECT outbox.ping_webhook('a')")
    wait_firing(("OutboxDegraded", "webhook failures"), ("OutboxDegraded", "webhook behind"))
    stage.pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")
    stage.pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    wait_firing()

    # Three at once.
    stage.pg.execute("""SELECT outbox.archive_to('{"command": "exit 3"}')""")
    stage.pg.execute("CREATE TABLE divisor AS SELECT 0 AS n; CREATE TABLE t (id int PRIMARY KEY)")
    stage.pg.execute("""SELECT outbox.track('t', '{"on_failure": "record", "enrich": {"q": "SELECT 1 / n FROM divisor"}}')""")
    stage.pg.execute("INSERT INTO t VALUES (1)")
    stage.broker.declare("full", binding="refused", **{"x-max-length": 0, "x-overflow": "reject-publish"})
    stage.pg.set(outbox_relay__retention="2s")
    stage.pg.execute("SELECT outbox.emit('refused', '{}')")
    wait_dead(stage.pg, "relay", "default")
    wait_firing(("OutboxDegraded", "archive fails"), ("OutboxDegraded", "capture failures"), ("OutboxDegraded", "dead events"))
    stage.pg.execute("SELECT outbox.archive_to(NULL)")
    stage.pg.execute("UPDATE divisor SET n = 1")
    stage.pg.execute("SELECT outbox.reconcile('t')")
    stage.pg.execute("SELECT outbox.discard_dead('relay', 'default', older_than => '0')")
    stage.pg.set(outbox_relay__retention=None)
    stage.broker.delete(queues=["full"])
    wait_firing()

    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_rate": 10}')""")
    with stage.pg.connect() as session:
        def grows():
            session.execute("SELECT outbox.emit('many', '{}') FROM generate_series(1, 1000)")
            return ("OutboxBacklogGrows", None) in prometheus.firing()
        wait_until(grows, 90, "the growing backlog is told", interval=0.5)
    note(f"{time.monotonic() - began:.0f} s: OutboxBacklogGrows")
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_rate": null}')""")
    wait_firing()

    assert [panel["title"] for panel in panels() for target in panel["targets"]
            if not prometheus.history(target["expr"], time.time() - 60, time.time())] == ["Messages in watched queues"]


def test_rules_pass_their_own_tests():
    processes.run(["promtool", "test", "rules", str(FILES / "alerts_test.yaml")])


@pytest.mark.parametrize("watcher", [PrometheusAtSource, PrometheusWithSqlExporter])
def test_both_exporters_report_the_health_of_the_sql_edition(make_server, watcher):
    pg = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(pg, "ann", """CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t'); INSERT INTO t VALUES (1);
                            UPDATE outbox.event SET created_at = now() - interval '1 hour'; ALTER TABLE t DISABLE TRIGGER USER""")
    pg.execute("CREATE ROLE watcher LOGIN IN ROLE pg_monitor")
    prometheus = watcher(pg.directory / "prometheus", f"postgres://watcher@127.0.0.1:{pg.port}/postgres?sslmode=disable")
    try:
        series = prometheus.start().query('{__name__=~"outbox_health.*", database="postgres"}')
        gauges = {labels["__name__"]: value for labels, value in prometheus.query('{__name__=~"outbox_source.*"}')}
    finally:
        prometheus.stop()
    if watcher is PrometheusWithSqlExporter:
        assert gauges == {"outbox_source_backlog": 1, "outbox_source_oldest_pending_seconds": pytest.approx(3600, abs=120),
                          "outbox_source_kept_bytes": pg.value("SELECT pg_total_relation_size('outbox.sql_edition_kept')")}
    assert {(labels.get("severity"), labels.get("kind")): value for labels, value in series} == {
        (None, None): 2, ("failing", "pull stalled"): 1, ("degraded", "capture disabled"): 1}
    assert len(values(openmetrics(pg.value("SELECT outbox.metrics()")))) == 6
    assert "ERROR" not in pg.log_text()
