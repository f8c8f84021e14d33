"""Between the restart with a new library and ALTER EXTENSION UPDATE: writes make events, and everything else waits."""

import time
from pathlib import Path

import psycopg
import pytest

from harness import build, releases
from harness.releases import CURRENT, LATEST, as_released, install_catalog, track_manually
from harness.stage import Stage
from harness.waiting import wait_until

COMMAND = "ALTER EXTENSION outbox_relay UPDATE"
# ack_events() is served only for an empty batch.
SERVED = {"capture_off", "emit", "flush", "health", "is_hypertable", "is_partial_truncation", "passes_webhook_filter",
          "receive", "rule_of", "schedule", "unschedule"}

# The arguments of each call are no constants, and no nulls, so that the planner cannot remove the call of a strict function.
CALLS = """
    SELECT proname, format(CASE prokind WHEN 'p' THEN 'CALL outbox.%I(%s)' ELSE 'SELECT * FROM outbox.%I(%s)' END, proname,
                           (SELECT string_agg(CASE WHEN p.provariadic <> 0 AND place = pronargs THEN 'VARIADIC ' ELSE '' END
                                              || format('sample(NULL::%s)', format_type(type, -1)), ', ' ORDER BY place)
                              FROM unnest(proargtypes) WITH ORDINALITY AS a (type, place)))
      FROM pg_proc AS p
     WHERE pronamespace = 'outbox'::regnamespace AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)"""
SAMPLE = """
    CREATE FUNCTION sample(INOUT value anyelement) LANGUAGE plpgsql AS $$
    DECLARE
        literal text;
    BEGIN
        FOREACH literal IN ARRAY ARRAY['account', '1', '{}', '2000-01-01', gen_random_uuid()::text, '1:1:'] LOOP
            BEGIN
                EXECUTE format('SELECT %L::%s', literal, pg_typeof(value)) INTO value;
                RETURN;
            EXCEPTION WHEN OTHERS THEN
            END;
        END LOOP;
    END $$"""


def install(pg, release):
    pg.start().execute("CREATE TABLE account (id int PRIMARY KEY, name text, password text)")
    with as_released(install_catalog(pg, release)) as session:
        track_manually(session, "account", {"exclude": ["password"], "verbs": {"truncate": "truncated"}})
    return pg


@pytest.fixture(params=["1.0", LATEST])
def release(request):
    return request.param


@pytest.fixture
def pg(make_server, release):
    return install(make_server(), release)


@pytest.fixture
def stage(make_server, broker, release):
    made = Stage(make_server(outbox_relay__amqp_url=broker.url(), outbox_relay__retention="0"), broker)
    broker.declare(made.queue)
    install(made.pg, release)
    yield made
    made.close()


def refusal_of(pg, statement):
    """Whether it is refused with the command to run. Another error fails the test."""
    try:
        pg.execute(statement)
    except psycopg.errors.ObjectNotInPrerequisiteState as error:
        assert COMMAND in (error.diag.message_hint or ""), statement
        return True
    return False


def workers(pg):
    return pg.execute("SELECT backend_type FROM pg_stat_activity WHERE backend_type LIKE 'outbox%' AND datname = 'postgres'")


@pytest.mark.core
def test_writes_make_events_which_wait_for_the_update(stage, release):
    pg = stage.pg.restart()
    pg.execute("INSERT INTO account VALUES (1, 'Ada', 'secret');"
               " SELECT outbox.emit('thing.seen', '{}', event_id => gen_random_uuid())")
    pg.execute("SELECT outbox.capture_off('a test'); UPDATE account SET name = 'Eve'")
    pg.execute("TRUNCATE account")
    expected = ["account.created", "thing.seen", "outbox.uncaptured", "account.truncated"]
    if release != "1.0":
        pg.execute("SELECT outbox.schedule(key, now(), 'thing.due', '{}') FROM unnest('{a, b}'::text[]) AS key")
        assert pg.value("SELECT outbox.unschedule('b')")
        assert pg.value("SELECT outbox.flush()") == 0
        expected.append("thing.due")

    reason = (f"extension outbox_relay has version {release} in this database, but the server has loaded version {CURRENT}: "
              f"nothing is delivered. Run {COMMAND} as a superuser.")
    assert pg.execute("SELECT * FROM outbox.health()") == [("failing", [reason])]
    wait_until(lambda: f'WARNING:  outbox_relay: database "postgres": {reason}' in pg.log_text() and not workers(pg))
    assert pg.execute("SELECT (SELECT count(*) FROM outbox.event), count(*) FROM outbox.progress") == [(4, 0)]

    releases.update(pg)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.scheduled") == 0)
    _, messages = stage.read()
    assert sorted(message.event_type for message in messages) == sorted(expected)
    assert messages[0].envelope["payload"]["data"] == {"id": 1, "name": "Ada"}


@pytest.mark.core("1.0")
def test_each_function_works_or_names_the_command(pg):
    pg.execute(SAMPLE)
    calls = pg.execute(CALLS)
    assert len(calls) > 40
    served = set()
    for name, call in calls:
        try:
            if not refusal_of(pg, call):
                served.add(name)
        except psycopg.Error as error:      # of its arguments
            assert error.sqlstate[:2] == "22", (call, error)
            served.add(name)
    # The planner replaces the call of a simple SQL function with its body.
    inlined = {name for name, in pg.execute("""SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
                                                  AND prosqlbody IS NOT NULL AND proconfig IS NULL""")}
    assert served - inlined == SERVED & {name for name, _ in calls}
    for view, in pg.execute("SELECT format('outbox.%I', viewname) FROM pg_views WHERE schemaname = 'outbox'"):
        refusal_of(pg, f"TABLE {view}")


@pytest.mark.parametrize("release", [LATEST])
def test_a_consumer_keeps_looping_and_gets_its_events_after_the_update(pg):
    with as_released(pg) as session:
        session.execute("""SELECT outbox.create_relay('app', '{"consumer": "postgres"}')""")
    pg.execute("INSERT INTO account VALUES (1)")

    def receive():
        with client.transaction():
            ids = [event_id for event_id, in client.execute("SELECT event_id FROM outbox.receive('app', wait => '200ms')")]
            assert client.execute("SELECT outbox.ack_events('app', %s::uuid[])", (ids,)).fetchall() == [(len(ids),)]
        return ids

    with pg.connect() as client:
        began = time.monotonic()
        assert receive() == [] and time.monotonic() - began >= 0.2
        assert refusal_of(pg, "SELECT outbox.ack_events('app', ARRAY[gen_random_uuid()])")
        releases.update(pg)
        assert len(wait_until(receive)) == 1


@pytest.mark.core("1.0")
def test_ddl_is_refused_only_if_it_would_change_a_rule(pg):
    pg.execute("CREATE TABLE log (id int PRIMARY KEY) PARTITION BY RANGE (id)")
    with as_released(pg) as session:
        track_manually(session, "log", {})
    for statement in ["ALTER TABLE account RENAME password TO secret", "ALTER TABLE account DROP password",
                      "ALTER TABLE account RENAME TO former", "DROP TABLE account", 'DROP TRIGGER "!outbox_capture" ON account',
                      "CREATE TRIGGER more AFTER INSERT ON account FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}')"]:
        assert refusal_of(pg, statement), statement
    pg.execute("""CREATE TABLE other (id int); ALTER TABLE other RENAME id TO key; CREATE VIEW shown AS TABLE other;
                  DROP TABLE other CASCADE; CREATE ROLE someone; ALTER ROLE someone RENAME TO anyone; DROP ROLE anyone;
                  ALTER TABLE account ADD color text; CREATE INDEX ON account (name);
                  CREATE TABLE log_1 PARTITION OF log FOR VALUES FROM (0) TO (9); INSERT INTO log VALUES (1); DROP TABLE log_1""")
    releases.update(pg)
    pg.execute("ALTER TABLE account RENAME password TO secret; INSERT INTO account VALUES (1, 'Ada', 'hidden', 'red')")
    inserted, dropped, account = (data for data, in pg.execute("SELECT payload -> 'data' FROM outbox.event ORDER BY id"))
    assert (inserted, dropped["reason"], account) == ({"id": 1}, "DROP TABLE", {"id": 1, "name": "Ada", "color": "red"})


@pytest.mark.parametrize("release", [LATEST])
def test_a_table_with_a_contract_still_gets_partitions_but_no_columns(pg):
    with as_released(pg) as session:
        session.execute("""CREATE TABLE log (id int PRIMARY KEY) PARTITION BY RANGE (id);
                           SELECT outbox.track('log', '{"contract": "compatible"}')""")
    pg.execute("CREATE TABLE log_1 PARTITION OF log FOR VALUES FROM (0) TO (9); INSERT INTO log VALUES (1); DROP TABLE log_1")
    pg.execute("CREATE TABLE log_2 (LIKE log); ALTER TABLE log ATTACH PARTITION log_2 FOR VALUES FROM (0) TO (9)")
    pg.execute("ALTER TABLE log DETACH PARTITION log_2")
    assert refusal_of(pg, "ALTER TABLE log ADD color text")


@pytest.mark.parametrize("release", [LATEST])
def test_the_migration_guard_sees_a_subscription_that_is_older_than_the_update(pg):
    pg.execute("UPDATE outbox.installation SET restored = true")
    pg.execute("CREATE SUBSCRIPTION s CONNECTION 'host=127.0.0.1 port=1' PUBLICATION p WITH (connect = false, slot_name = none)")
    releases.update(pg)
    assert pg.execute("SELECT name, paused, paused_by FROM outbox.relay") == [("default", True, "the migration guard")]


def test_the_extension_can_be_dropped_and_created_again(pg):
    with pg.connect() as session:
        session.execute("DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay")
        session.execute("SELECT outbox.track('account'); INSERT INTO account VALUES (1)")
    assert pg.value("SELECT count(*) FROM outbox.event") == 1


def test_an_open_session_follows_an_update_and_its_rollback(pg):
    with pg.connect() as admin, pg.connect() as other:
        def refuses(session):
            return COMMAND in str(session.execute("SELECT reasons FROM outbox.health()").fetchall())

        assert refuses(admin) and refuses(other)
        admin.execute(f"BEGIN; {COMMAND}")
        assert not refuses(admin) and refuses(other)
        admin.execute("ROLLBACK")
        assert refuses(admin)
        admin.execute(COMMAND)
        assert not refuses(admin) and not refuses(other)


def test_the_script_of_a_later_version_asks_for_a_restart(start_installed, pg_config):
    pg = start_installed()
    script = Path(build.ask(pg_config, "sharedir"), "extension", f"outbox_relay--{CURRENT}--99.0.sql")
    script.write_bytes((build.SOURCE / "sql/updates/begin.sql").read_bytes())
    try:
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="Install version 99.0, and restart the server"):
            pg.execute(f"{COMMAND} TO '99.0'")
    finally:
        script.unlink()
