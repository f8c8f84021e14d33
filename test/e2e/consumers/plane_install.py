"""The SQL steps of the guide for Plane's public edition."""

import pytest

from harness import plane_guide, roles, tracker
from harness.waiting import wait_until

WORKSPACE = "00000000-0000-4000-8000-000000000001"
INSERT = f"INSERT INTO issues (workspace_id, name) VALUES ('{WORKSPACE}', 'n')"


@pytest.fixture
def pg(make_server, broker, receiver):
    """Plane before the switch. As in its compose file, the superuser `plane` owns the tables."""
    server = make_server(outbox_relay__amqp_url=broker.url(), outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    server.execute("CREATE ROLE plane LOGIN SUPERUSER")
    roles.run(server, "plane", (tracker.DEMO / "tables.sql").read_text(encoding="utf-8"))
    server.execute("INSERT INTO webhooks (workspace_id, url, issue) VALUES (%s, %s, true)", (WORKSPACE, receiver.url))
    yield server
    server.stop()
    broker.delete(queues=["my_consumer"], exchanges=["plane.event_stream"])


def test_the_superuser_plane_installs_it_and_nothing_piles_up(pg, receiver):
    with pg.connect(user="plane") as session:
        session.execute("ALTER ROLE postgres NOLOGIN")
        plane_guide.follow(pg, "2. Install")
        session.execute(INSERT)
        session.execute("CALL outbox.drain_destination('relay', 'default')")
        assert session.execute("SELECT count(*) FROM outbox.parked").fetchone() == (0,)
        assert receiver.wait(1)[0].json["action"] == "created"
        wait_until(lambda: " ok " in plane_guide.follow(pg, "Check it"))


def test_a_data_migration_names_no_user(pg):
    assert len(plane_guide.follow(pg, "2. Install").splitlines()) == 1
    pg.execute(f"INSERT INTO issues (workspace_id, name, updated_by_id) VALUES ('{WORKSPACE}', 'n', gen_random_uuid())")
    with pg.connect(user="plane", options=plane_guide.SERVICES["migrator"]["environment"]["PGOPTIONS"]) as migrator:
        migrator.execute("UPDATE issues SET name = 'migrated'")
    events = pg.execute("SELECT initiator_id IS NULL, initiator_type FROM outbox.event WHERE entity_type = 'workitem' ORDER BY id")
    assert events == [(False, "USER"), (True, "SYSTEM.MIGRATION")]


def test_a_second_installation_keeps_a_consumers_queue_and_setting(pg, broker):
    for title in "2. Install", "Read the events", "2. Install":
        plane_guide.follow(pg, title)
    pg.execute(INSERT)
    wait_until(lambda: broker.depth("my_consumer") == 1)
    assert pg.value("SELECT options ->> 'on_unroutable' FROM outbox.relay WHERE name = 'default'") == "park"
    pg.execute("SELECT outbox.drop_relay('default')")
    plane_guide.follow(pg, "2. Install")
    assert pg.value("SELECT count(*) FROM outbox.relay WHERE name = 'default'") == 0


def test_an_ordinary_owner_gets_its_functions_and_going_back_leaves_nothing(pg, receiver):
    leftovers = "SELECT proname FROM pg_proc WHERE pronamespace = 'public'::regnamespace UNION SELECT tgname FROM pg_trigger"
    before = sorted(pg.execute(leftovers))
    pg.execute("ALTER ROLE plane NOSUPERUSER; GRANT CREATE ON SCHEMA public TO plane")
    plane_guide.follow(pg, "2. Install", superuser="postgres")
    roles.run(pg, "plane", INSERT)
    receiver.wait(1)
    assert pg.execute("SELECT options ->> 'role' FROM outbox.webhooks") == [("plane",)]
    plane_guide.follow(pg, "Go back", superuser="postgres")
    assert sorted(pg.execute(leftovers)) == before


@pytest.mark.parametrize("change, message", [
    ("RENAME description_json TO description", "(?s)version of Plane is too old.*Upgrade to Plane 1.2.2"),
    ("RENAME TO other", "does not have Plane's tables")], ids=["before migration 0117", "another database"])
def test_a_database_that_does_not_fit_is_refused_with_the_cause(pg, change, message):
    pg.execute(f"ALTER TABLE issues {change}")
    with pytest.raises(AssertionError, match=message):
        plane_guide.follow(pg, "2. Install")
    assert pg.value("SELECT to_regnamespace('outbox')") is None
