"""What statistics survive, and how they begin anew."""

import struct
from datetime import timedelta

import psycopg
import pytest

from harness.waiting import wait_until

CAPTURED = "SELECT events FROM outbox.capture_stats() WHERE target = 'item'::regclass"
COUNTS = ("published", "confirmed", "bytes", "delay_p50", "delay_p99", "commit_delay_p99", "last_error", "counted_since")
STATS_FILE = "pg_stat/outbox_relay.stat"


def counts(stage):
    now = stage.stats()
    return {name: now[name] for name in COUNTS}


def relay_some(stage, events=100):
    stage.write(events)
    stage.wait_settled()


@pytest.mark.core
def test_counts_go_on_after_a_restart_in_order_also_with_another_number_of_workers(stage):
    relay_some(stage)
    before = counts(stage)
    stage.pg.set(max_worker_processes=12)
    stage.pg.restart()
    assert counts(stage) == before
    assert stage.pg.value(CAPTURED) == 100
    assert not (stage.pg.data / STATS_FILE).exists(), "a copy of the running server has no old counts"
    relay_some(stage)
    after = counts(stage)
    assert after["confirmed"] == 200
    assert after["counted_since"] == before["counted_since"]
    assert stage.pg.value(CAPTURED) == 200


def test_counts_begin_anew_after_a_crash(stage):
    relay_some(stage)
    before = stage.stats()
    stage.pg.restart()
    stage.pg.kill(stage.lane_pid())
    relay_some(stage, 50)
    now = stage.stats()
    assert now["confirmed"] < 150
    assert now["counted_since"] > before["counted_since"]
    assert stage.pg.value(CAPTURED) == 50


def with_smaller_lanes(saved):
    """The header has the version, and then the sizes of a lane's and a table's entry."""
    version, lane_size = struct.unpack_from("II", saved)
    return struct.pack("II", version, lane_size - 8) + saved[8:]


FOREIGN_FILES = {"another version": lambda saved: b"\xff" + saved[1:], "another layout": with_smaller_lanes, "empty": lambda _: b""}


def test_a_foreign_file_is_ignored_and_said_so(stage):
    file = stage.pg.data / STATS_FILE
    for warnings, (kind, foreign) in enumerate(FOREIGN_FILES.items(), 1):
        relay_some(stage)
        stage.pg.stop()
        file.write_bytes(foreign(file.read_bytes()))
        stage.pg.start()
        assert (stage.stats()["confirmed"], stage.pg.execute(CAPTURED), file.exists()) == (0, [], False), kind
        assert stage.pg.log_text().count("resetting statistics") == warnings, kind


def test_reset_stats_lets_the_counts_of_one_relay_or_of_all_begin_anew(stage):
    relay_some(stage)
    stage.pause()
    stage.pg.execute("SELECT outbox.reset_stats('default')")
    now = stage.stats()
    assert now["published"] == now["confirmed"] == now["bytes"] == 0
    assert now["delay_p99"] is None
    assert stage.pg.value("SELECT clock_timestamp() - %s", (now["counted_since"],)) < timedelta(seconds=30)
    assert stage.pg.value(CAPTURED) == 100
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    relay_some(stage, 10)
    assert stage.stats()["confirmed"] == 10

    # A lane at work takes it over within a second.
    stage.pg.execute("SELECT outbox.reset_stats()")
    wait_until(lambda: stage.stats()["confirmed"] == 0, 5, "the lane counts anew")
    assert stage.pg.execute(CAPTURED) == []
    relay_some(stage, 10)
    assert stage.stats()["confirmed"] == 10
    assert stage.pg.value(CAPTURED) == 10
    with pytest.raises(psycopg.errors.UndefinedObject):
        stage.pg.execute("SELECT outbox.reset_stats('nobody')")
