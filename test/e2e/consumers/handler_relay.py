"""A relay that calls a SQL function."""

import psycopg
import pytest

from harness import handlers
from harness.handlers import assert_exact, create_relay, emit, trap, wait_calls
from harness.waiting import wait_until


@pytest.fixture
def pg(start_installed):
    server = start_installed()
    server.execute("SELECT outbox.drop_relay('default');" + handlers.SCHEMA)
    return server


def drain(pg):
    pg.execute("CALL outbox.drain_destination('relay', 'audit')")


def errors(pg):
    drain(pg)
    return dict(pg.execute("SELECT entity_id, last_error FROM outbox.parked WHERE last_error IS NOT NULL"))


@pytest.mark.core
def test_filters_lanes_pause_drain_verify_and_stats_work(pg):
    create_relay(pg, lanes=2, event_types="t")
    emit(pg, 50, 40)
    pg.execute("""SELECT outbox.emit('other', '{}'), outbox.alter_relay('audit', '{"lanes": 3}')""")
    emit(pg, 50, 20, first=41)
    drain(pg)
    pg.execute("SELECT outbox.pause_destination('relay', 'audit')")
    emit(pg, 50, first=61)
    wait_until(lambda: pg.value("SELECT bool_and(state = 'paused') FROM outbox.stats()"))
    assert handlers.calls(pg) == 3000
    pg.execute("SELECT outbox.resume_destination('relay', 'audit')")
    drain(pg)
    assert_exact(pg, 3050)
    wait_until(lambda: pg.value("SELECT sum(confirmed) FROM outbox.stats()") == 3050)
    assert pg.execute("SELECT settled, problem FROM outbox.verify('audit') WHERE event_type = 't'") == [(3050, None)]


@pytest.mark.core
def test_a_poison_event_delays_only_its_key_and_can_be_resent(pg, note):
    trap(pg, 7, "SELECT 1 / (($1 #> '{payload,n}')::int - 50)")
    pg.set(outbox_relay__max_attempts=2)
    create_relay(pg, on_dead="block")
    emit(pg, 100, 100)
    wait_until(lambda: pg.value("SELECT dead FROM outbox.stats()") == 1)
    assert errors(pg) == {"7": "handler failed: division by zero (SQLSTATE 22012)"}
    assert_exact(pg, 9949)
    note(f"{handlers.calls(pg)} of 10000 handled; blocked: {pg.execute('SELECT ordering_key, waiting FROM outbox.blocked_keys')}")
    pg.execute("DELETE FROM app.trap; SELECT outbox.resend('relay', 'audit')")
    assert_exact(pg, 10_000)
    assert pg.execute("SELECT settled, problem FROM outbox.verify('audit')") == [(10_000, None)]


def test_many_failing_keys_and_a_timeout_do_not_hold_back_the_others(pg):
    for key in range(1, 40):
        trap(pg, key)
    trap(pg, 41, "SELECT pg_sleep(600)")
    create_relay(pg, handler_timeout=500)
    emit(pg, 50)
    assert "timeout" in wait_until(lambda: errors(pg).get("41"))
    assert_exact(pg, 10)


@pytest.mark.core
def test_the_handler_has_the_rights_and_settings_of_its_role_and_no_more(pg):
    pg.execute("""
        ALTER ROLE app SET work_mem = '5MB';
        CREATE TABLE app.secret AS SELECT 1 AS x; ALTER TABLE app.secret ENABLE ROW LEVEL SECURITY; GRANT ALL ON app.secret TO app;
        SET ROLE app;
        CREATE TABLE seen (what text);
        CREATE FUNCTION later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ALTER ROLE app SUPERUSER; RETURN NULL; END';
        CREATE TABLE deferred (x int);
        CREATE CONSTRAINT TRIGGER later AFTER INSERT ON deferred INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION later()""")
    refused = ["RESET ROLE", "RESET SESSION AUTHORIZATION", "SELECT set_config('role', 'postgres', false)", "TABLE outbox.event",
               "INSERT INTO deferred VALUES (1)", "SET CONSTRAINTS ALL DEFERRED; INSERT INTO deferred VALUES (1)",
               "DECLARE c CURSOR WITH HOLD FOR SELECT 1", "CREATE TEMP TABLE t (x int)"]
    allowed = ["SET work_mem = '6MB'", "INSERT INTO seen SELECT concat_ws(' ', current_user, session_user, count(*),"
               " current_setting('work_mem'), current_setting('enable_seqscan')) FROM secret"]
    for key, statement in enumerate(refused + allowed, 1):
        trap(pg, key, statement)
    create_relay(pg)
    emit(pg, len(refused + allowed))
    wait_until(lambda: len(errors(pg)) + handlers.calls(pg) == len(refused + allowed))
    assert {key: error[-6:-1] for key, error in errors(pg).items()} == {str(key + 1): "42501" for key in range(len(refused))}
    assert pg.execute("TABLE app.seen") == [("app app 0 5MB on",)]


def test_nobody_registers_a_handler_for_a_role_that_they_lack(pg):
    pg.execute("GRANT ALL ON ALL TABLES IN SCHEMA outbox TO app; GRANT ALL ON outbox.relay_id TO app;"
               "GRANT EXECUTE ON FUNCTION outbox.create_relay, outbox.alter_relay, outbox.create_inbox TO app")
    with pg.connect(user="app") as app:
        assert app.execute("""SELECT outbox.create_relay('audit', '{"handler": "on_event"}')""").fetchone() == (handlers.HANDLER,)
        app.execute("""SELECT outbox.create_inbox('in', '{"queue": "q", "handler": "on_event"}')""")
        for statement in ("""SELECT outbox.alter_relay('audit', '{"role": "postgres"}')""",
                          """SELECT outbox.create_inbox('b', '{"queue": "q", "handler": "on_event", "role": "postgres"}')""",
                          """UPDATE outbox.relay SET options = options || '{"role": "postgres"}'""",
                          """UPDATE outbox.inbox SET options = options || '{"role": "postgres"}'"""):
            with pytest.raises(psycopg.errors.InsufficientPrivilege, match="as role"):
                app.execute(statement)
    for options, message in [({"handler": "app.nope"}, "does not exist"), ({"handler": "x; DROP TABLE y"}, "not a valid"),
                             ({"handler": "jsonb_each"}, "not a plain"), ({"exchange": "x"}, "does not apply")]:
        with pytest.raises(psycopg.Error, match=message):
            pg.execute("SELECT outbox.alter_relay('audit', %s)", (psycopg.types.json.Jsonb(options),))


def test_a_loop_of_events_is_cut_and_a_failing_rule_is_charged_to_its_event(pg):
    pg.execute("""CREATE TABLE app.t (id int PRIMARY KEY); GRANT ALL ON app.t TO app;
                  SELECT outbox.track('app.t', '{"serialize": "commit", "enrich": {"x": "SELECT 1 / $1.id FROM app.t"}}')""")
    trap(pg, 1, "SELECT outbox.emit('t', '{}', 'thing', '1')")
    trap(pg, 3, "INSERT INTO t VALUES (0)")
    create_relay(pg)
    emit(pg, 5)
    wait_until(lambda: pg.value("SELECT dead FROM outbox.stats()") == 1)
    assert "nested more than 10 levels" in errors(pg)["1"] and "division by zero" in errors(pg)["3"]
    assert dict(pg.execute("TABLE app.counter")) == {"1": 10, "2": 1, "4": 1, "5": 1}


@pytest.mark.core
def test_a_failed_checkpoint_neither_loses_nor_repeats_effects(pg):
    create_relay(pg)
    emit(pg, 10)
    drain(pg)
    pg.execute("ALTER TABLE outbox.tally ADD CONSTRAINT once CHECK (nextval('app.handled_place_seq') > 30) NOT VALID")
    emit(pg, 10, first=2)
    assert_exact(pg, 20)
    assert "once" in pg.value("SELECT last_error FROM outbox.stats()")


def test_a_batch_does_not_make_the_application_a_deadlock_victim(pg):
    create_relay(pg)
    emit(pg, 2)
    wait_calls(pg, 2)
    with pg.connect(autocommit=False) as application:
        application.execute("UPDATE app.counter SET calls = calls WHERE key = '2'")
        emit(pg, 2, first=2)
        wait_calls(pg, 3, timeout=8)    # the first event commits while the second waits
        application.execute("UPDATE app.counter SET calls = calls WHERE key = '1'")
    assert_exact(pg, 4)


def test_a_deadlock_uses_no_attempt_unless_it_always_occurs(pg):
    pg.execute("SET ROLE app; CREATE SEQUENCE calls")
    trap(pg, 1, "DO $$BEGIN IF nextval('app.calls') <= 3 THEN RAISE deadlock_detected; END IF; END$$")
    trap(pg, 2, "DO $$BEGIN RAISE deadlock_detected; END$$")
    create_relay(pg)
    emit(pg, 2)
    wait_until(lambda: pg.execute("SELECT entity_id FROM outbox.parked, outbox.stats() WHERE attempts = refused") == [("2",)],
               10, "only one has used attempts")
    assert_exact(pg, 1)


def test_a_handler_recovers_from_a_changed_column_type(pg):
    pg.execute("""SET ROLE app; CREATE TABLE item AS SELECT 1 AS id; CREATE FUNCTION next_id() RETURNS bigint LANGUAGE plpgsql
                  AS 'DECLARE r record; BEGIN SELECT * INTO r FROM item; RETURN r.id + 1; END'""")
    trap(pg, 1, "SELECT next_id()")
    create_relay(pg)
    emit(pg, 1)
    wait_calls(pg, 1)
    pg.execute("ALTER TABLE app.item ALTER id TYPE bigint")
    emit(pg, 1, first=2)
    wait_until(lambda: pg.execute("SELECT outbox.retry_now('relay', 'audit')") and handlers.calls(pg) == 2, interval=0.3)


def test_a_shutdown_cancels_the_handler_and_uses_no_attempt(pg):
    trap(pg, 1, "SELECT pg_sleep(600)")
    create_relay(pg, handler_timeout=600_000)
    emit(pg, 1)
    wait_until(lambda: pg.execute("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    pg.execute("DELETE FROM app.trap")
    pg.restart()
    assert_exact(pg, 1)
    assert pg.value("SELECT refused FROM outbox.stats()") == 0


def test_health_pages_for_a_retry_that_no_worker_makes(pg):
    trap(pg, 1)
    create_relay(pg)
    emit(pg, 2)
    wait_until(lambda: pg.value("SELECT (backlog, parked, confirmed) = (0, 1, 1) FROM outbox.stats()"))
    pg.set(outbox_relay__databases="elsewhere")
    pg.restart()
    wait_until(lambda: ("failing", "no worker") in pg.execute("SELECT severity, problem FROM outbox.problems('0')"), 10)


def test_a_user_without_a_broker_is_told_about_default(make_server):
    pg = make_server().start()
    pg.execute("CREATE EXTENSION outbox_relay;" + handlers.SCHEMA)
    pg.execute("SELECT outbox.alter_relay('default', '{}')")
    output = pg.psql("-c", """SELECT outbox.create_relay('a', '{"handler": "app.on_event"}')""")
    assert "outbox.drop_relay('default')" in output


def test_a_lane_outlasts_a_lock_on_the_catalogs_of_foreign_servers(pg):
    pg.execute("CREATE FOREIGN DATA WRAPPER other; CREATE SERVER x FOREIGN DATA WRAPPER other")
    create_relay(pg)
    emit(pg, 1)
    wait_calls(pg, 1)
    lane = pg.value("SELECT pid FROM outbox.stats() WHERE relay = 'audit'")
    with pg.connect(autocommit=False) as holder:
        holder.execute("LOCK pg_user_mapping")
        pg.execute("ALTER SERVER x OPTIONS (a 'b')")
        emit(pg, 1, first=2)
        wait_calls(pg, 2, 30)
    assert pg.value("SELECT pid FROM outbox.stats() WHERE relay = 'audit'") == lane
