"""Usage: python3 with_pika.py URL QUEUE"""

import json
import sys

import pika

url, queue = sys.argv[1:]
with pika.BlockingConnection(pika.URLParameters(url)) as connection:
    channel = connection.channel()
    channel.queue_declare(queue, passive=True)      # declaring it with other arguments fails with 406
    channel.basic_qos(prefetch_count=100)
    for delivery, _, body in channel.consume(queue):
        event = json.loads(body)
        print(event["event_id"], event["event_type"], flush=True)
        channel.basic_ack(delivery.delivery_tag)
