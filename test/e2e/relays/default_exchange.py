"""The relay `default` of a new database does not join another database at the exchange that nobody has named."""

import time

import pytest

from harness import releases
from harness.waiting import wait_until

EMIT = "SELECT outbox.emit('from.a.test', '{}')"
SHARED = "SELECT severity, detail FROM outbox.problems() WHERE problem IN ('exchange shared', 'no broker')"


def confirmed(pg, dbname):
    return pg.value("SELECT confirmed FROM outbox.stats() WHERE relay = 'default'", dbname=dbname)


def assert_waits(pg, dbname):
    pg.execute(EMIT, dbname=dbname)
    wait_until(lambda: pg.value("SELECT state FROM outbox.stats()", dbname=dbname) == "unconfigured")
    wait_until(lambda: [(severity, 'database "postgres"' in detail) for severity, detail in pg.execute(SHARED, dbname=dbname)]
               == [("failing", True)])
    assert confirmed(pg, dbname) == 0


@pytest.mark.core
def test_a_test_database_waits_until_it_names_an_exchange(stage):
    pg = stage.pg
    stage.write(1)
    stage.wait_settled()
    pg.execute("CREATE DATABASE test_app")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="test_app")
    assert_waits(pg, "test_app")

    # Production need not be publishing, nor be the first to start.
    stage.pause()
    pg.restart()
    assert_waits(pg, "test_app")
    pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    stage.write(1)
    stage.wait_settled()
    assert stage.report().exact() and not pg.execute(SHARED)

    pg.execute("""SELECT outbox.alter_relay('default', '{"exchange": "outbox"}')""", dbname="test_app")
    wait_until(lambda: confirmed(pg, "test_app") == 2)
    assert not pg.execute(SHARED, dbname="test_app")

    # It has delivered now, so an older configuration file does not stop it.
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.exchange_claim JOIN outbox.installation USING (log_id)",
                                  dbname="test_app"))
    pg.execute(f"""SELECT outbox.apply_config('{{"relays": {{"default": {{}}}}}}'); {EMIT}""", dbname="test_app")
    wait_until(lambda: confirmed(pg, "test_app") == 3)


def test_production_keeps_its_exchange_while_its_update_is_pending_and_while_it_has_no_broker(make_server, broker):
    pg = releases.install_catalog(make_server(outbox_relay__amqp_url=broker.url()).start(), releases.LATEST)
    pg.execute("""INSERT INTO outbox.relay (relay_id, name, log_id) SELECT 1, 'default', log_id FROM outbox.installation;
                  INSERT INTO outbox.progress (slice, relay_id, lane, seq, done) VALUES (0, 1, 0, 1, pg_current_snapshot())""")
    pg.restart().execute("CREATE DATABASE test_app")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="test_app")
    assert_waits(pg, "test_app")
    releases.update(pg)
    wait_until(lambda: pg.pids("outbox_relay keeper", "postgres"))
    for url in ["", broker.url()] * 5:
        pg.set(outbox_relay__amqp_url=url)
        time.sleep(0.1)
    assert_waits(pg, "test_app")


def test_a_partial_dump_waits_even_if_production_names_the_exchange_and_goes_on_when_that_has_left(stage):
    pg = stage.pg
    pg.execute("""SELECT outbox.alter_relay('default', '{"exchange": "outbox"}')""")
    stage.write(1)
    stage.wait_settled()
    for name, option in ("schema", "--schema-only"), ("data", "--exclude-schema=outbox"):
        pg.execute(f"CREATE DATABASE {name}")
        pg.run_client("pg_dump", option, "-f", pg.directory / "dump")
        pg.psql("-f", pg.directory / "dump", dbname=name)
        assert_waits(pg, name)
    time.sleep(1)
    assert stage.report().exact()
    pg.execute("DROP DATABASE data WITH (FORCE)")
    pg.execute("SELECT outbox.drop_relay('default')")
    wait_until(lambda: confirmed(pg, "schema") == 1)
