"""Usage: python3 with_pika.py URL QUEUE"""

import json
import sys
import traceback
from typing import Any

import pika


def handle(event: dict[str, Any]) -> None:
    print(event["event_id"], event["event_type"], flush=True)


url, queue = sys.argv[1:]
with pika.BlockingConnection(pika.URLParameters(url)) as connection:
    channel = connection.channel()
    channel.queue_declare(queue, passive=True)      # declaring it with other arguments fails with 406
    channel.basic_qos(prefetch_count=100)
    for delivery, _, body in channel.consume(queue):
        try:
            handle(json.loads(body))
        except Exception:
            # Only this event goes to the dead-letter queue. A crash would count against all that are prefetched.
            traceback.print_exc()
            channel.basic_reject(delivery.delivery_tag, requeue=False)
        else:
            channel.basic_ack(delivery.delivery_tag)
