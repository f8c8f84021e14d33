"""outbox.metrics(), read by an independent parser of the format."""

from pathlib import Path

import pytest
import yaml
from prometheus_client.openmetrics.parser import text_string_to_metric_families

EXPORTER = Path(__file__).resolve().parents[3] / "monitoring" / "postgres_exporter.yaml"
ENDINGS = {"counter": "_total", "info": "_info"}


def samples(pg):
    """{(name, label values but the database's): value}, as the parser understands them."""
    text = pg.value("SELECT outbox.metrics()")
    return {(sample.name, *(value for name, value in sample.labels.items() if name != "database")): sample.value
            for family in text_string_to_metric_families(text) for sample in family.samples}


@pytest.mark.core
def test_metrics_say_what_stats_say(stage):
    stage.write(500)
    stage.wait_settled()
    now, metrics = stage.stats(), samples(stage.pg)
    lane = ("default", "0")
    for column in ("published", "confirmed", "returned", "refused", "republished", "filtered", "order_breaks", "reconnects",
                   "bytes"):
        assert metrics[(f"outbox_lane_{column}_total", *lane)] == now[column], column
    for column in ("in_flight", "claimed", "backlog"):
        assert metrics[(f"outbox_lane_{column}", *lane)] == now[column], column
    assert metrics[("outbox_lane_state_info", *lane, "idle")] == 1
    assert metrics[("outbox_lane_delay_seconds_count", *lane)] == 500
    below = [value for (name, *labels), value in metrics.items()
             if name == "outbox_lane_delay_seconds_bucket" and float(labels[-1]) <= 2 * now["delay_p95"].total_seconds()]
    assert max(below) >= 475
    assert metrics[("outbox_capture_events_total", "public.item")] == 500
    assert metrics[("outbox_health",)] == 0


ODD = 'a "b" \\ c\nd'


def test_odd_names_are_escaped_and_problems_named_per_relay(stage):
    stage.pg.execute("SELECT outbox.create_relay(%s)", (ODD,))
    stage.pg.execute("SELECT outbox.pause_destination('relay', %s)", (ODD,))
    table = '"' + ODD.replace('"', '""') + '"'
    stage.pg.execute(f"CREATE TABLE {table} (id int PRIMARY KEY)")
    stage.pg.execute("SELECT outbox.track(%s::regclass)", (table,))
    stage.pg.execute(f"INSERT INTO {table} VALUES (1)")
    metrics = samples(stage.pg)
    assert metrics[("outbox_capture_events_total", f"public.{table}")] == 1
    assert metrics[("outbox_lane_published_total", ODD, "0")] == 0
    assert metrics[("outbox_health_problem", "degraded", "paused", ODD, "0")] == 1
    assert metrics[("outbox_health",)] == 1


def test_the_exporter_s_queries_give_the_same_metrics(stage):
    """test/run monitor compares the values, with a real exporter."""
    own = {family.name + ENDINGS.get(family.type, "")
           for family in text_string_to_metric_families(stage.pg.value("SELECT outbox.metrics()"))}
    exported = set()
    with stage.pg.connect() as session:
        session.execute("CREATE ROLE watcher IN ROLE pg_monitor; SET ROLE watcher")
        for prefix, asked in yaml.safe_load(EXPORTER.read_text(encoding="utf-8")).items():
            columns = {column.name for column in session.execute(asked["query"]).description}
            described = {name: about["usage"] for entry in asked["metrics"] for name, about in entry.items()}
            assert {name for name in columns if not name.startswith("seconds_")} == set(described), prefix
            exported |= {f"{prefix}_{name}" for name, usage in described.items() if usage != "LABEL"}
    assert exported == own


def test_all_relays_share_one_budget_of_rows(brokerless):
    create = "SELECT outbox.create_relay(%s || i, %s) FROM generate_series(1, %s) AS i"
    emit = "SELECT count(outbox.emit(CASE mod(i, 2) WHEN 0 THEN 't' ELSE 'u' END, '1')) FROM generate_series(1, %s) AS i"
    brokerless.execute(create, ("all", '{"consumer": "postgres"}', 15))
    brokerless.execute(create, ("half", '{"consumer": "postgres", "event_types": "t"}', 15))
    brokerless.execute(emit, (20_000,))
    brokerless.execute(create, ("new", '{"consumer": "postgres"}', 1))
    brokerless.execute(emit, (500,))
    with brokerless.connect(autocommit=False) as session:
        session.execute("SELECT outbox.metrics()")
        read, = session.execute("SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_all_tables"
                                " WHERE relname ~ '^event_[0-7]$'").fetchone()
        backlogs = dict(session.execute("SELECT relay, backlog FROM outbox.stats() WHERE oldest_pending IS NOT NULL"))
    assert read < 300_000
    assert backlogs.pop("new1") == 500 and len(backlogs) == 30
    assert all(0.85 < backlog / (20_500 if "all" in name else 10_250) < 1.15 for name, backlog in backlogs.items())
