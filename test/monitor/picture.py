"""Draws docs/how-to/monitoring.png: the dashboard over minutes in which things go wrong.

Not a part of test/run: test/monitor/draw runs it.
"""

import time
from contextlib import contextmanager

import pytest

from harness import dashboard, steady
from harness.consumer import Consumer
from harness.pages import DOCS
from harness.steady import SteadyWriters
from harness.waiting import wait_until


class Story:
    """What was done, and when."""

    def __init__(self):
        self.began = time.time()
        self.chapters = []      # (from, to, title)

    @contextmanager
    def chapter(self, title):
        since = time.time()
        yield
        self.chapters.append((since, time.time(), title))


def tell(stage, consumer):
    """Returns the story of some trouble."""
    story = Story()
    time.sleep(20)
    with story.chapter("the broker is stopped"):
        stage.broker.stop()
        time.sleep(15)
        stage.broker.start()
    wait_until(lambda: stage.stats()["backlog"] < 100, 60, "the relay has caught up")
    time.sleep(10)
    with story.chapter("the consumer stands still"):
        consumer.suspend()
        time.sleep(12)
        consumer.resume()
    time.sleep(10)
    with story.chapter("no queue takes orders"):
        stage.pg.execute("SELECT outbox.emit('order.paid', '{}') FROM generate_series(1, 40)")
        time.sleep(12)
        stage.broker.declare(stage.queue, binding="order.*")
    stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
    time.sleep(20)
    return story


@pytest.mark.server(bound=False, outbox_relay__retention="60s")
def test_the_dashboard_is_drawn(stage, prometheus):
    stage.broker.declare(stage.queue, binding="steady.*")
    stage.pg.execute(f"""SELECT outbox.alter_relay('default', '{{"watch_queues": "{stage.queue}"}}')""")
    with stage.pg.connect() as session:
        steady.prepare(session)
    writers = SteadyWriters(stage.pg, rate=200)
    try:
        with Consumer(stage.broker, stage.queue, keep=False) as consumer:
            time.sleep(10)      # until there are rates
            story = tell(stage, consumer)
            dashboard.draw(prometheus, story.began, time.time(), story.chapters, DOCS / "how-to/monitoring.png")
    finally:
        writers.stop()
