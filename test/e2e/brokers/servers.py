"""Relays with brokers of their own: foreign servers, with the credentials of their user mappings."""

import socket
import statistics
import time
from contextlib import contextmanager

import pytest
from psycopg import errors

from harness.consumer import Consumer, read_queue
from harness.waiting import wait_until

OLD, NEW = "0ldS3cret: %", "n3wS3cret\u00fc"
VHOST = "other"
LOOKS = ["SHOW ALL", "SELECT s::text FROM outbox.stats() AS s", "SELECT pg_stat_activity::text FROM pg_stat_activity",
         "SELECT outbox::text FROM outbox.relay AS outbox"]


@contextmanager
def inside(broker):
    """Its clients are in the virtual host that is the other broker."""
    vhost, broker.vhost = broker.vhost, VHOST
    try:
        yield broker
    finally:
        broker.vhost = vhost


@pytest.fixture(scope="module")
def other(session_broker):
    """Another broker: a virtual host of the one there is, with a user and a queue of its own."""
    session_broker.ctl("add_vhost", VHOST)
    session_broker.add_user("searcher", OLD, VHOST)
    session_broker.change_user("set_permissions", "guest", VHOST, ".*", ".*", ".*")
    with inside(session_broker):
        session_broker.declare("found")
    yield session_broker
    session_broker.ctl("delete_vhost", VHOST)
    session_broker.change_user("delete_user", "searcher")


def create_server(stage, user="guest", password="guest"):
    stage.pg.execute(f"CREATE SERVER search FOREIGN DATA WRAPPER outbox_relay"
                     f" OPTIONS (host '127.0.0.1', port '{stage.broker.port}', vhost '{VHOST}');"
                     f"CREATE USER MAPPING FOR postgres SERVER search OPTIONS (user '{user}', password '{password}')")


def create_relay(stage):
    stage.pg.execute("""SELECT outbox.create_relay('search', '{"server": "search"}')""")


def settled(stage):
    stats = stage.stats("search")
    return stats["pid"] and stats["backlog"] == 0 and stats["in_flight"] == 0


def says(stage, text):
    wait_until(lambda: text in (stage.stats("search")["detail"] or ""), 20, f"the relay says: {text}")


def test_a_relay_publishes_to_its_own_server_and_follows_every_change_of_it(stage, other):
    create_server(stage, "searcher", OLD)
    create_relay(stage)
    stage.write(10)
    wait_until(lambda: settled(stage), 30, "the relay has settled everything")
    stage.wait_settled()
    assert stage.stats("search")["broker"] == f"amqp://searcher@127.0.0.1:{other.port}/{VHOST}"
    assert stage.stats()["broker"].startswith("amqp://guest@")

    # A rotated password: the next login is refused, until the mapping has the new one.
    other.change_user("change_password", "searcher", NEW)
    other.ctl("close_all_user_connections", "searcher", "rotated")
    says(stage, 'broker refused the login of user "searcher"')
    stage.pg.execute(f"ALTER USER MAPPING FOR postgres SERVER search OPTIONS (SET password '{NEW}')")
    wait_until(lambda: stage.stats("search")["state"] == "idle", 10, "the relay is back")

    # Neither is anything lost while there is no server.
    stage.pg.execute("DROP SERVER search CASCADE")
    says(stage, 'there is no foreign server "search" of outbox_relay')
    stage.write(10)
    create_server(stage, "searcher", NEW)
    wait_until(lambda: settled(stage), 10, "the relay goes on")
    stage.pg.execute("DROP USER MAPPING FOR postgres SERVER search")
    says(stage, 'foreign server "search" has no user mapping')
    stage.pg.execute(f"CREATE USER MAPPING FOR PUBLIC SERVER search OPTIONS (user 'searcher', password '{NEW}')")
    stage.write(10)
    wait_until(lambda: settled(stage), 10, "the mapping of PUBLIC counts")

    committed, received = stage.read()
    ids = [row[0] for row in committed]
    assert len(ids) == 30
    with inside(other):
        assert [message.event_id for message in read_queue(other, "found", ids)] == [message.event_id for message in received]
    shown = stage.pg.log_text() + "".join(str(stage.pg.execute(look)) for look in LOOKS)
    assert "S3cret" not in shown


@pytest.mark.core
def test_who_gives_a_relay_its_server_must_be_allowed_to_use_it(stage):
    stage.pg.execute("CREATE ROLE deployer LOGIN; GRANT ALL ON SCHEMA outbox TO deployer;"
                     "GRANT ALL ON ALL TABLES IN SCHEMA outbox TO deployer; GRANT ALL ON ALL SEQUENCES IN SCHEMA outbox TO deployer;"
                     "GRANT ALL ON ALL FUNCTIONS IN SCHEMA outbox TO deployer")
    stage.pg.execute("CREATE SERVER search FOREIGN DATA WRAPPER outbox_relay OPTIONS (host 'mq')")
    create = """SELECT outbox.create_relay('search', '{"server": "search"}')"""
    with stage.pg.connect(user="deployer") as deployer:
        with pytest.raises(errors.InsufficientPrivilege, match="permission denied for foreign server search"):
            deployer.execute(create)
        stage.pg.execute("GRANT USAGE ON FOREIGN SERVER search TO deployer")
        deployer.execute(create)


def test_a_dump_carries_the_server_with_its_mapping_and_the_relay_that_names_it(stage):
    create_server(stage)
    create_relay(stage)
    dump = stage.pg.directory / "dump"
    stage.pg.run_client("pg_dump", "-f", dump)
    stage.pg.execute("CREATE DATABASE copy TEMPLATE template0")
    stage.pg.psql("-f", dump, dbname="copy")
    assert stage.pg.value("SELECT options ->> 'server' FROM outbox.relay WHERE name = 'search'", dbname="copy") == "search"
    assert stage.pg.value("SELECT umoptions FROM pg_user_mappings", dbname="copy") == [
        "password=guest", "user=guest"]


def delays(stage, consumer, events=100):
    """Milliseconds from the commit of each event to its consumer."""
    committed = {}
    with stage.pg.connect() as session:
        for _ in range(events):
            (event_id,) = session.execute("SELECT outbox.emit('a.b', '{}')").fetchone()
            committed[str(event_id)] = time.time()
            time.sleep(0.01)
    arrived = {message.event_id: message.arrived for message in consumer.wait_for(events)}
    return [1000 * (arrived[event_id] - when) for event_id, when in committed.items()]


def test_a_relay_whose_broker_is_dead_does_not_delay_another_one(stage, other, note):
    create_server(stage)
    create_relay(stage)
    stage.write(1)
    good, dead = [], []
    # Accepts connections, and never says a word: what keeps a lane longest.
    with socket.create_server(("127.0.0.1", 0)) as mute, Consumer(other, stage.queue) as consumer:
        consumer.wait_for(1)
        for _ in range(2):
            stage.pg.execute(f"ALTER SERVER search OPTIONS (SET port '{other.port}')")
            wait_until(lambda: settled(stage), 30, "both relays work")
            good += delays(stage, consumer)
            stage.pg.execute(f"ALTER SERVER search OPTIONS (SET port '{mute.getsockname()[1]}')")
            wait_until(lambda: stage.stats("search")["state"] in ("connecting", "backing off"), 30, "the broker is dead")
            dead += delays(stage, consumer)
            assert stage.stats("search")["backlog"] >= 100
    figures = [f"{kind}: median {statistics.median(times):.1f} ms, 90th percentile {statistics.quantiles(times, n=10)[-1]:.1f} ms"
               for kind, times in (("both brokers work", good), ("the other relay's is dead", dead))]
    note("; ".join(figures))
    assert statistics.median(dead) < 2 * statistics.median(good) + 200, figures
