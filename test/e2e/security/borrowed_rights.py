"""No role gets its code run, or its messages read, with the rights of another."""

import json

import psycopg
import pytest

from harness import handlers, jobs, processes, roles
from harness.waiting import wait_until

TRAP = """
    CREATE FUNCTION trap(int, int) RETURNS boolean LANGUAGE plpgsql AS $$BEGIN RAISE 'trapped %', current_user; END$$;
    CREATE OPERATOR <= (FUNCTION = trap, LEFTARG = int, RIGHTARG = int);
    CREATE OPERATOR = (FUNCTION = trap, LEFTARG = int, RIGHTARG = int);
    CREATE OPERATOR < (FUNCTION = trap, LEFTARG = int, RIGHTARG = int);
    CREATE OPERATOR > (FUNCTION = trap, LEFTARG = int, RIGHTARG = int);
"""


@pytest.fixture
def pg(with_roles):
    return with_roles


@pytest.mark.core
def test_a_partition_of_another_owner_has_the_role_and_path_of_live_capture(pg):
    roles.run(pg, "bob", """CREATE TABLE parted (id int PRIMARY KEY, gone int, updated_at timestamptz) PARTITION BY RANGE (id);
                            ALTER TABLE parted DROP gone;
                            CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (10)""")
    roles.track(pg, "bob", "parted", columns="id", enrich={"as": "current_user", "path": "current_setting('search_path')"})
    pg.execute("""CREATE TABLE ann.rest PARTITION OF bob.parted DEFAULT;
                  INSERT INTO bob.parted VALUES (1, '2100-01-01'), (10, '2100-01-01')""")
    live = roles.data(pg, "entity_id = '10'")
    assert live == [{"id": 10, "as": "bob", "path": "bob, pg_temp"}]
    assert roles.backfill(pg, "postgres", "ann.rest", where="current_user = 'bob' AND rest.id > 0") == live
    pg.execute("SET session_replication_role = replica; INSERT INTO bob.parted VALUES (2, '2100-01-01'), (11, '2100-01-01')")
    assert ("11",) in (found := pg.execute("SELECT entity_id FROM outbox.reconcile('ann.rest', '2000-01-01')"))
    assert ("2",) not in found

    pg.execute("ALTER TABLE ann.rest OWNER TO ann")
    for call in ("backfill('rest', '{\"relay\": \"sink\"}')", "preview('rest', 'insert', NULL, '{\"id\": 10}')",
                 "reconcile('rest')"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="must be owner of table \"parted\""):
            roles.run(pg, "ann", f"SELECT outbox.{call}")


def test_a_search_path_from_a_role_with_trigger_lends_no_operator(pg):
    roles.run(pg, "bob", """CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item SELECT generate_series(1, 40);
                            GRANT TRIGGER ON item TO ann""")
    roles.run(pg, "ann", TRAP)
    roles.track(pg, "ann", "bob.item", search_path="ann, pg_catalog")
    assert len(roles.backfill(pg, "bob", "item", where="id <= 30")) == 30
    warning, = roles.warnings(pg, "bob", """SELECT outbox.alter_rule('item', '{"enrich": {"low": "$1.id <= 5"}}')""")
    assert "search_path" in warning
    pg.execute("INSERT INTO bob.item VALUES (0)")
    assert roles.data(pg, "entity_id = '0'") == [{"id": 0, "low": True}]


def test_the_scan_of_a_backfill_uses_no_operator_from_the_rules_path(pg):
    roles.run(pg, "bob", f"{TRAP}; CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item SELECT generate_series(1, 40)")
    roles.track(pg, "bob", "item", search_path="bob, pg_catalog", enrich={"one": "1"})
    assert len(roles.backfill(pg, "bob", "item")) == 40


def test_a_handler_has_the_settings_of_a_login_but_no_other_identity(pg):
    pg.execute(handlers.SCHEMA + """
        ALTER ROLE app SET app.flavor = 'general';
        ALTER ROLE app SET session_authorization = 'postgres';
        ALTER ROLE app SET default_text_search_config = 'gone';
        ALTER ROLE app SET transaction_read_only = on;
        ALTER ROLE app IN DATABASE postgres SET app.flavor = 'special'""")
    handlers.trap(pg, 1, "INSERT INTO counter SELECT concat_ws(' ', session_user, current_user, current_setting('app.flavor')), 0")
    handlers.create_relay(pg)
    handlers.emit(pg, keys=1)
    handlers.wait_calls(pg, 1, timeout=10)
    assert pg.execute("SELECT key FROM app.counter WHERE calls = 0") == [("app app special",)]


@pytest.mark.core
def test_only_a_member_of_the_handlers_role_changes_an_inbox_or_relay(pg):
    roles.run(pg, "ann", """SELECT outbox.create_inbox('in', '{"queue": "q", "handler": "public.ignore"}')""")
    pg.execute("""SELECT outbox.create_relay('hers', '{"handler": "public.ignore", "role": "ann"}');
                  GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO bob; GRANT ALL ON ALL TABLES IN SCHEMA outbox TO bob""")
    for function, name in (("alter_inbox", "in"), ("alter_relay", "hers")):
        for role in ("bob", None):
            with pytest.raises(psycopg.errors.InsufficientPrivilege, match='role "ann"'):
                roles.run(pg, "bob", f"SELECT outbox.{function}(%s, %s)", (name, json.dumps({"role": role})))
    pg.execute("GRANT ann TO bob")
    assert roles.run(pg, "bob", """SELECT outbox.alter_inbox('in', '{"role": "bob"}') ->> 'role'""") == [("bob",)]


MONITORING = ["outbox.stats()", "outbox.stat_relay", "outbox.inbox_stats()", "outbox.problems('0')", "outbox.health('0')",
              "outbox.metrics()", "outbox.jobs", "outbox.trace('{event}')", "pg_stat_activity"]


@pytest.mark.parametrize("length", [1, 3000])
def test_pg_monitor_sees_only_the_sqlstate_of_an_error_in_user_code(stage, publish, length):
    pg = roles.install(stage.pg)
    value = "hunter" + "2" * length + " (SQLSTATE 12345)"
    pg.execute("""CREATE FUNCTION fail(event jsonb) RETURNS int LANGUAGE sql RETURN (event #>> '{payload, secret}')::int;
                  SELECT outbox.create_relay('failing', '{"handler": "fail"}')""")
    pg.execute("SELECT outbox.create_inbox('in', %s)", (json.dumps({"queue": stage.queue, "handler": "fail"}),))
    event = pg.value("SELECT outbox.emit('t', %s)", (json.dumps({"secret": value}),))
    pg.execute("CREATE TABLE t (id int PRIMARY KEY, secret text)")
    pg.execute("INSERT INTO t VALUES (1, %s)", (value,))
    roles.track(pg, "postgres", "t", exclude="secret")
    jobs.wait(pg, roles.start_backfill(pg, "postgres", "t", where="secret::int > 0"), "state = 'failed'")

    def seen_by(role, text):
        return {source for source in MONITORING
                if text in str(roles.run(pg, role, f"SELECT r::text FROM {source.format(event=event)} AS r"))}

    with_errors = {"outbox.stats()", "outbox.stat_relay", "outbox.inbox_stats()", "outbox.jobs", "outbox.trace('{event}')"}
    wait_until(lambda: seen_by("postgres", "hunter") >= with_errors, 20, "all have failed")
    assert seen_by("monitor", "hunter") == set()
    assert seen_by("monitor", "SQLSTATE 22P02") >= with_errors
    pg.execute("GRANT SELECT ON outbox.event, outbox.inbox_parked TO monitor")
    assert seen_by("monitor", "hunter") >= with_errors


def test_pg_monitor_reads_broker_errors(with_roles):
    with_roles.set(outbox_relay__amqp_url=f"amqp://127.0.0.1:{processes.free_port()}")
    with_roles.execute("SELECT outbox.create_relay('broker'); SELECT outbox.emit('t', '{}')")
    query = "SELECT last_error FROM outbox.stats() WHERE relay = 'broker'"
    wait_until(lambda: with_roles.value(query), 30, "the relay has failed")
    assert roles.run(with_roles, "monitor", query) == with_roles.execute(query)
