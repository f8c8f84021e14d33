"""A classic outbox poller: claims rows with SKIP LOCKED, publishes them with pika, and marks them as processed."""

import argparse
import time

import pika
import psycopg

CLAIM = """
    UPDATE classic_outbox AS o SET claimed_at = now()
     WHERE id IN (SELECT id FROM classic_outbox WHERE processed_at IS NULL AND claimed_at IS NULL
                   ORDER BY id LIMIT 250 FOR UPDATE SKIP LOCKED)
    RETURNING id, event_type, initiator_id::text, to_json(o)::text"""
SHORTEST_PAUSE, LONGEST_PAUSE = 0.25, 2.0


def poll(dsn: str, url: str, confirms: bool) -> None:
    channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
    if confirms:
        channel.confirm_delivery()
    pause = SHORTEST_PAUSE
    with psycopg.connect(dsn, autocommit=True, prepare_threshold=None) as session:
        while True:
            rows = sorted(session.execute(CLAIM))
            for _, event_type, xid, body in rows:
                channel.basic_publish("outbox", event_type, body, pika.BasicProperties(message_id=xid, delivery_mode=2))
            if rows:
                session.execute("UPDATE classic_outbox SET processed_at = now() WHERE id = ANY (%s)", ([row[0] for row in rows],))
                pause = SHORTEST_PAUSE
            else:
                time.sleep(pause)
                pause = min(pause * 2, LONGEST_PAUSE)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dsn")
    parser.add_argument("url")
    parser.add_argument("--confirms", action="store_true")
    poll(**vars(parser.parse_args()))
