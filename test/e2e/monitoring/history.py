"""outbox.history(): what each destination has delivered and failed in the last day."""

import psycopg
import pytest

from harness import handlers, roles
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until

RECORD = "SELECT outbox.record_history('1 minute')"


@pytest.fixture
def pg(brokerless):
    brokerless.execute("CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
    return brokerless


def history(pg, *destination):
    call = f"outbox.history({', '.join(map(repr, destination))})"
    return roles.run(pg, "monitor", f"SELECT delivered, failed, backlog FROM {call}")


@pytest.mark.core
def test_samples_count_each_event_once_and_the_last_row_is_current(pg, receiver):
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    create_webhook(pg, receiver, "a", retry_schedule=[3600])
    handlers.emit(pg, 3)
    wait_webhook(pg, "a", "delivered = 3")
    wait_until(lambda: history(pg)[-1][2] == 0 and sum(row[0] for row in history(pg)) == 6)
    pg.execute(RECORD)
    receiver.answer = lambda request: 400
    handlers.emit(pg, 1, first=2)
    wait_webhook(pg, "a", "(failed, backlog) = (1, 1)")
    wait_until(lambda: history(pg, "relay", "audit") == [(3, 0, 0), (1, 0, 0)])
    for _ in range(2):
        assert history(pg, "webhook", "a") == [(3, 0, 0), (0, 1, 1)]
        wait_until(lambda: history(pg)[-1][2] == 1 and [sum(column) for column in zip(*history(pg))][:2] == [7, 1])
        pg.execute(RECORD)

    pg.execute("SELECT outbox.reset_stats('audit')")
    handlers.emit(pg, 2, first=3)
    wait_until(lambda: history(pg, "relay", "audit")[2:] == [(2, 0, 0)])
    with pytest.raises(psycopg.errors.UndefinedObject, match='relay "a" does not exist'):
        history(pg, "relay", "a")


def delivered(pg, *destination):
    return sum(row[0] for row in history(pg, *destination))


def test_fewer_lanes_a_reset_and_a_restart_neither_invent_nor_move_deliveries(pg):
    def handle(count, confirmed):
        handlers.emit(pg, count)
        wait_until(lambda: pg.value("SELECT sum(confirmed) FROM outbox.stats() WHERE relay = 'audit'") == confirmed)

    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg, lanes=4)
    pg.execute("SELECT count(outbox.emit('t', '{}', 'thing', i::text)) FROM generate_series(1, 40) AS i")
    wait_until(lambda: delivered(pg, "relay", "audit") == 40)
    pg.execute(RECORD)
    pg.execute("""SELECT outbox.alter_relay('audit', '{"lanes": 2}')""")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.stats() WHERE relay = 'audit'") == 2)
    pg.execute(RECORD)
    assert delivered(pg, "relay", "audit") == 40

    pg.execute("SELECT outbox.reset_stats('audit')")
    handle(50, 50)
    pg.execute(RECORD)
    assert delivered(pg, "relay", "audit") == 90

    pg.execute("UPDATE outbox.sample SET since = since - interval '2 minutes', until = until - interval '2 minutes'")
    handle(5, 55)
    pg.restart()
    (_, sampled, _), (since, _, count) = pg.execute("SELECT since, until, delivered FROM outbox.history('relay', 'audit')")[-2:]
    assert (since, count) == (sampled, 5)


def test_a_new_destination_does_not_inherit_the_history_of_its_name(pg, receiver):
    for count in 3, 5:
        create_webhook(pg, receiver, "a")
        handlers.emit(pg, count)
        wait_webhook(pg, "a", f"(delivered, backlog) = ({count}, 0)")
        pg.execute(RECORD)
        assert history(pg, "webhook", "a") == [(count, 0, 0)]
        pg.execute("SELECT outbox.drop_webhook('a')")


def test_an_idle_database_writes_nothing_and_only_what_is_needed_outlasts_a_day(pg, receiver):
    for name in "kept", "dropped":
        create_webhook(pg, receiver, name)
    for count in 1, 2, 3:
        handlers.emit(pg, 1)
        for name in "kept", "dropped":
            wait_webhook(pg, name, f"(delivered, backlog) = ({count}, 0)")
        pg.execute(RECORD)
    pg.execute("SELECT outbox.drop_webhook('dropped'); UPDATE outbox.sample SET until = until - interval '25 hours'")
    pg.execute(RECORD)
    assert pg.execute("SELECT name, total_delivered FROM outbox.sample LEFT JOIN outbox.webhook ON webhook_id = id"
                      " WHERE kind = 'webhook'") == [("kept", 3)]
    wait_until(lambda: pg.value("SELECT pg_current_xact_id_if_assigned() IS NULL FROM outbox.record_history('1 minute')"))


def test_many_webhooks_share_a_limited_number_of_samples_and_neither_group_starves_the_other(pg, receiver):
    pg.execute("SELECT count(outbox.create_webhook(i::text, %s, jsonb_build_object('workspace_id', i)))"
               " FROM generate_series(1, 500) AS i", (receiver.url,))
    receiver.answer = lambda request: 410
    pg.execute("SELECT outbox.emit('t', '{}', workspace_id => '333')")
    wait_webhook(pg, "333", "state = 'disabled'")
    pg.execute(RECORD)
    assert pg.execute("SELECT count(*), sum(failed) FROM outbox.sample WHERE kind = 'webhook'") == [(101, 1)]

    pg.execute("DELETE FROM outbox.sample;"
               " SELECT count(outbox.pause_destination('webhook', name)) FROM outbox.webhook WHERE name <> '7'")
    pg.execute(RECORD)
    assert pg.execute("SELECT count(*), count(*) FILTER (WHERE name = '7') FROM outbox.sample"
                      " JOIN outbox.webhook ON (kind, id) = ('webhook', webhook_id)") == [(101, 1)]


def test_the_keeper_takes_the_samples(pg, receiver):
    create_webhook(pg, receiver, "a")
    handlers.emit(pg, 1)
    wait_until(lambda: pg.execute("SELECT delivered FROM outbox.sample WHERE kind = 'webhook'") == [(1,)], 120, interval=1)
