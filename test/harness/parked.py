"""What the tests of events that do not get through share."""

from harness.waiting import wait_until

RETRIES_PER_SECOND = 16     # of the events that RabbitMQ has returned, for each routing key


def emit(stage, event_type, key=None, count=1, payload="{}"):
    """Commits events of the entity ('thing', key); unordered if key is None."""
    stage.pg.execute("SELECT outbox.emit(%s, %s::jsonb, CASE WHEN %s::text IS NOT NULL THEN 'thing' END, %s::text)"
                     " FROM generate_series(1, %s)", (event_type, payload, key, key, count))


def parked(stage, condition="true"):
    """[(event type, entity id, state, reason, attempts)] of the parked rows, in the order of ids."""
    return stage.pg.execute("SELECT event_type, entity_id, state, reason, attempts FROM outbox.parked"
                            f" WHERE {condition} ORDER BY id")


def wait_parked(stage, count, condition="true", timeout=120):
    """The next try is as far away as the event has waited already."""
    wait_until(lambda: len(parked(stage, condition)) == count, timeout, f"{count} rows are in outbox.parked ({condition})")


def types(messages):
    return [message.event_type for message in messages]


def alter(stage, options):
    stage.pg.execute("SELECT outbox.alter_relay('default', %s::jsonb)", (options,))
