"""Usage: python3 with_kombu.py URL QUEUE"""

import sys
import traceback
from typing import Any

from kombu import Connection, Message, Queue


def handle(event: dict[str, Any]) -> None:
    print(event["event_id"], event["event_type"], flush=True)


def on_message(message: Message) -> None:
    try:
        handle(message.decode())
    except Exception:
        # Only this event goes to the dead-letter queue. A crash would count against all that are prefetched.
        traceback.print_exc()
        message.reject(requeue=False)
    else:
        message.ack()


url, name = sys.argv[1:]
queue = Queue(name, no_declare=True)    # declaring it with other arguments fails with 406
with Connection(url) as connection, connection.Consumer(queue, on_message=on_message, accept=["json"], prefetch_count=100):
    while True:
        connection.drain_events()
