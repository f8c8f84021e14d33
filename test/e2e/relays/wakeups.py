"""Which workers a commit wakes. The poll is at its longest, so that it makes up for no lost wake-up."""

import pytest

from harness import clients, handlers, jobs
from harness.postgres import LONGEST_POLL
from harness.waiting import wait_until

BEFORE_THE_POLL = 30    # seconds
# The entity's type and ID, and the ordering key. The server compresses the last two when it stores them.
KEYS = """
    CREATE TABLE keys AS
    SELECT row_number() OVER () AS number, key.*
      FROM generate_series(1, 4) AS i,
           LATERAL (VALUES (NULL, NULL, NULL), ('thing', NULL, NULL), ('thing', i::text, NULL),
                           ('thing', '1', 'key' || i), ('thing', 'größe' || i, NULL), ('größe', i::text, NULL),
                           ('thing', '1', repeat('x', 3000) || i), (repeat('x', 3000), i::text, NULL))
           AS key (type, id, ordering)"""


@pytest.fixture
def pg(start_installed):
    server = start_installed(**LONGEST_POLL)
    server.execute("SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    return server


@pytest.mark.deadline
def test_a_keeper_misses_no_new_relay_during_a_query(pg):
    # A new keeper deletes old progress after it has read the relays. pg_sleep() resets the latch, as a wait for a page does.
    pg.execute("""CREATE FUNCTION await_relay() RETURNS trigger LANGUAGE plpgsql AS $$
                  BEGIN
                      WHILE NOT EXISTS (SELECT FROM outbox.relay) LOOP PERFORM pg_sleep(0.01); END LOOP;
                      PERFORM pg_sleep(0.1);
                      RETURN NULL;
                  END $$;
                  CREATE TRIGGER await_relay BEFORE DELETE ON outbox.progress EXECUTE FUNCTION await_relay()""")
    handlers.emit(pg, 1)
    pg.restart()
    wait_until(lambda: pg.execute("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    handlers.create_relay(pg, start="beginning")
    handlers.wait_calls(pg, 1, timeout=7)       # its next regular look comes after 10 s


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
@pytest.mark.core("UTF8")
def test_every_kind_of_key_wakes_its_lane(make_server, encoding):
    pg = make_server(**LONGEST_POLL).start()
    pg.execute(f"CREATE DATABASE other ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    with pg.connect("other") as session:
        session.execute("CREATE EXTENSION outbox_relay; SELECT outbox.drop_relay('default');" + handlers.SCHEMA + KEYS)
        handlers.create_relay(session, lanes=5)
        for number, in session.execute("SELECT number FROM keys ORDER BY 1").fetchall():
            session.execute("SELECT outbox.emit('t', '{}', type, id, ordering) FROM keys WHERE number = %s", (number,))
            wait_until(lambda: session.execute("SELECT count(*) FROM app.handled").fetchone() == (number,), BEFORE_THE_POLL,
                       f"event {number} is handled", interval=0.005)


def test_other_lanes_sleep_through_200_events(pg):
    def lanes_past_all_events():
        return pg.value("SELECT count(DISTINCT lane) FROM outbox.progress"
                        " WHERE pg_visible_in_snapshot((SELECT max(xid) FROM outbox.event), done)")

    pg.set(outbox_relay__progress_interval=10)
    handlers.create_relay(pg, lanes=4)
    handlers.emit(pg, 40)
    wait_until(lambda: lanes_past_all_events() == 4)
    for calls in range(41, 46):
        handlers.emit(pg, 1)
        handlers.wait_calls(pg, calls, BEFORE_THE_POLL)
    assert lanes_past_all_events() == 1     # a handler's progress commits with its effects
    for _ in range(13):
        handlers.emit(pg, 1, 15)
    wait_until(lambda: lanes_past_all_events() == 4, BEFORE_THE_POLL)


@pytest.mark.deadline
def test_a_waiting_client_is_woken_after_a_change_of_lanes(pg):
    clients.create_relay(pg, lanes=5)
    with clients.client(pg) as client:
        assert client.finds_nothing()
        client.session.commit()
        clients.alter_relay(pg, lanes=7)
        wait_until(lambda: pg.value("SELECT lanes FROM outbox.relay WHERE name = 'c'") == 7)
        for key in map(str, range(12)):
            received = client.start_waiting(pg)
            pg.execute("SELECT outbox.emit('t', '{}', 'thing', %s)", (key,))
            assert received.result(8) == [(key, None)]      # the keeper would find it within 10 s
            client.ack_all()


def test_a_replay_of_one_key_waits_for_no_other_lane(pg):
    handlers.create_relay(pg, lanes=4)
    handlers.emit(pg, 1, 100)
    handlers.wait_calls(pg, 100)
    jobs.wait(pg, jobs.replay(pg, "audit"), timeout=BEFORE_THE_POLL)
    handlers.wait_calls(pg, 200, BEFORE_THE_POLL)
