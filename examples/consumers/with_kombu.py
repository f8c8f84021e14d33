"""Usage: python3 with_kombu.py URL QUEUE"""

import sys
from typing import Any

from kombu import Connection, Message, Queue


def on_event(event: dict[str, Any], message: Message) -> None:
    print(event["event_id"], event["event_type"], flush=True)
    message.ack()


url, name = sys.argv[1:]
queue = Queue(name, no_declare=True)    # declaring it with other arguments fails with 406
with Connection(url) as connection, connection.Consumer(queue, callbacks=[on_event], accept=["json"], prefetch_count=100):
    while True:
        connection.drain_events()
