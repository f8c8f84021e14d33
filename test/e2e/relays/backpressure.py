"""Relays that hold back by their owner's choice: at most so many events a second, and none into queues that are full."""

import time

import pytest

from harness.consumer import Consumer
from harness.waiting import wait_until

DEPTHS = "SELECT relay, queue, messages FROM outbox.queue_stats() ORDER BY queue <> 'missing'"


def alter(stage, options):
    stage.pg.execute("SELECT outbox.alter_relay('default', %s)", (options,))


@pytest.mark.parametrize("body", ["envelope", "batch"])
@pytest.mark.core("envelope")
def test_all_lanes_together_publish_no_more_events_a_second_than_max_rate(stage, body):
    stage.write(1)
    alter(stage, f'{{"max_rate": 100, "lanes": 2, "body": "{body}", "batch_events": 5}}')
    stage.lane_pid(lane=1)
    stage.read()
    with Consumer(stage.broker, stage.queue) as consumer:
        stage.write(300)
        stats = stage.wait_state("throttled")
        assert stats["since"] is not None
        stage.wait_state("idle")
        arrived = [message.arrived for message in consumer.wait_for(300 if body == "envelope" else 60) + consumer.messages(1)]
    assert 2 < arrived[-1] - arrived[0]


@pytest.mark.server(outbox_relay__claim_timeout="2s")
def test_a_lane_pauses_while_a_watched_queue_holds_too_much_and_goes_on_below_the_lower_limit(stage):
    alter(stage, f'{{"watch_queues": ["missing", "{stage.queue}"], "max_depth": 50, "resume_depth": 20, "max_rate": 100}}')
    stage.write(300)
    stats = stage.wait_state("waiting for queue")
    assert stats["detail"].startswith(f'queue "{stage.queue}" holds ')
    assert stats["detail"].endswith(" messages: goes on at 20 (resume_depth). If it is a stream, remove it from watch_queues")
    wait_until(lambda: stage.stats()["in_flight"] == 0, 10, "what was in flight has arrived")
    held = stage.broker.depth(stage.queue)
    assert 50 < held < 300
    wait_until(lambda: stage.pg.execute(DEPTHS) == [("default", "missing", None), ("default", stage.queue, held)], 10,
               "the depth is shown")
    assert f'outbox_queue_messages{{database="postgres",relay="default",queue="{stage.queue}"}} {held}\n' in stage.pg.value(
        "SELECT outbox.metrics()")
    assert "consumers behind" in stage.pg.value("SELECT reasons::text FROM outbox.health()")
    time.sleep(4)
    assert stage.broker.depth(stage.queue) == held

    report = stage.report()     # takes them all off the queue
    assert report.exact(), report
    assert "404 NOT_FOUND - no queue 'missing'" in stage.wait_state("idle")["detail"]
    assert stage.stats()["reconnects"] == 0
    assert "been stalled" not in stage.pg.log_text()
