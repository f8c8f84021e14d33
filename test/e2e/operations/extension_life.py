"""CREATE, DROP, rollback and restart: the workers come and go with the extension, by themselves."""

import contextlib
import socket

import psycopg
import pytest

from harness.consumer import read_queue
from harness.waiting import wait_until

WORKERS = "SELECT count(*)::int FROM pg_stat_activity WHERE backend_type ~ 'outbox_relay (keeper|lane)' AND datname = %s"
SHARING = """CREATE EXTENSION outbox_relay; SELECT outbox.alter_relay('default', '{"exchange": "outbox"}')"""


def workers(pg, dbname):
    return pg.value(WORKERS, (dbname,), dbname="template1")


def committed_ids(pg, dbname):
    return {row[0] for row in pg.execute("SELECT event_id::text FROM outbox.event", dbname=dbname)}


def write_in(pg, dbname):
    pg.execute("CREATE TABLE thing (id int PRIMARY KEY); SELECT outbox.track('thing');"
               " INSERT INTO thing SELECT generate_series(1, 100)", dbname=dbname)


@pytest.mark.core
def test_create_extension_refuses_a_server_that_has_not_preloaded_the_library_and_says_what_to_do(make_server):
    pg = make_server(shared_preload_libraries="").start()
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as refused:
        pg.execute("CREATE EXTENSION outbox_relay")
    assert "shared_preload_libraries" in f"{refused.value.diag.message_detail} {refused.value.diag.message_hint}"


def test_capture_refuses_to_lose_an_event_when_the_library_is_no_longer_preloaded(stage):
    stage.write(1)
    stage.pg.settings["shared_preload_libraries"] = ""
    stage.pg.settings.pop("outbox_relay.amqp_url")
    stage.pg.restart()
    for statement in ("UPDATE item SET version = version + 1", "TRUNCATE item", "SELECT outbox.emit('item.seen', '{}')",
                      "SELECT outbox.preview('item', 'DELETE', '{}', NULL)", "SELECT outbox.reconcile('item', '-infinity')",
                      "SELECT outbox.capture_off()", "SELECT * FROM outbox.stats()", "SELECT outbox.pause_destination('relay', 'default', 'test')"):
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            stage.pg.execute(statement)


def test_no_function_or_view_takes_down_a_server_that_has_not_preloaded_the_library(stage):
    stage.write(1)
    calls = [call for (call,) in stage.pg.execute("""
        SELECT format('%s outbox.%I(%s)', CASE prokind WHEN 'p' THEN 'CALL' ELSE 'SELECT' END, proname,
                      (SELECT string_agg(format('%L::%s', CASE format_type(type, NULL)
                                                          WHEN 'uuid' THEN gen_random_uuid()::text WHEN 'pg_snapshot' THEN '1:1:'
                                                          WHEN 'timestamp with time zone' THEN 'now' ELSE '1' END, format_type(type, NULL)), ', ')
                         FROM unnest(proargtypes) AS type))
          FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
         UNION ALL SELECT 'SELECT * FROM ' || oid::regclass FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind = 'v'""")]
    assert len(calls) > 50
    stage.pg.settings["shared_preload_libraries"] = ""
    stage.pg.settings.pop("outbox_relay.amqp_url")
    stage.pg.restart()
    with stage.pg.connect() as session:
        for call in calls:
            with contextlib.suppress(psycopg.Error):
                session.execute(call)
            assert not session.closed, call


@pytest.mark.long
def test_a_database_that_is_no_longer_chosen_relays_nothing_though_its_keeper_could_not_end_the_lanes(stage):
    stage.write(1)
    stage.wait_settled()
    stage.pg.execute("ALTER TABLE outbox.slice RENAME until TO mislaid")     # the keeper fails, and rests for longer each time
    wait_until(lambda: stage.pg.log_text().count('column "until" does not exist') >= 4, 60, "it has failed some times")
    assert workers(stage.pg, "postgres") == 1
    stage.pg.set(outbox_relay__databases="none")
    wait_until(lambda: workers(stage.pg, "postgres") == 0, 10, "the lane ends")


def test_a_rolled_back_create_extension_leaves_no_worker_and_a_committed_one_relays(stage):
    stage.pg.execute("CREATE DATABASE app")
    with stage.pg.connect("app", autocommit=False) as session:
        session.execute("CREATE EXTENSION outbox_relay")
        session.rollback()
    wait_until(lambda: workers(stage.pg, "app") == 0, 10, "no worker is left")
    stage.pg.execute("CREATE EXTENSION outbox_relay", dbname="app")
    write_in(stage.pg, "app")
    ids = committed_ids(stage.pg, "app")
    assert {message.event_id for message in read_queue(stage.broker, stage.queue, ids)} == ids


def test_drop_extension_ends_the_workers_and_creating_it_again_relays_again(stage):
    stage.write(100)
    stage.wait_settled()
    for _ in range(2):
        stage.pg.execute("DROP EXTENSION outbox_relay CASCADE")
        wait_until(lambda: workers(stage.pg, "postgres") == 0, 10, "the workers end")
        stage.pg.execute("CREATE EXTENSION outbox_relay")
    stage.read()
    stage.received.clear()      # their log is gone
    stage.write(100)
    assert stage.report().exact()


def test_a_rolled_back_drop_extension_changes_nothing(stage):
    stage.write(100)
    with stage.pg.connect(autocommit=False) as session:
        session.execute("DROP EXTENSION outbox_relay CASCADE")
        session.rollback()
    stage.write(100)
    report = stage.report()
    assert report.exact(), report


def block_the_keeper(pg, session, since):
    """The keeper holds outbox.installation and waits for the session. Its only deadlock check is over."""
    session.execute("LOCK TABLE outbox.relay")
    pg.execute("SELECT pg_reload_conf()")
    wait_until(lambda: pg.value(
        "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE backend_type = 'outbox_relay keeper'"
        " AND clock_timestamp() - waitstart BETWEEN %s AND '500 ms'", (since,)), 30, "the keeper waits for the lock", interval=0.02)


def test_a_worker_gives_way_in_a_deadlock_with_a_tool_that_locks_every_table(stage):
    stage.write(1)
    stage.wait_settled()
    with stage.pg.connect(autocommit=False) as session:
        block_the_keeper(stage.pg, session, since="300 ms")
        session.execute("LOCK TABLE outbox.installation")
    stage.write(1)
    report = stage.report()
    assert report.nothing_wrong() and report.committed == 2, report


def test_a_worker_gives_way_in_a_deadlock_with_drop_extension(stage):
    stage.write(1)
    stage.wait_settled()
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SET deadlock_timeout = '50ms'")        # like a keeper that gets no CPU time to give up
        block_the_keeper(stage.pg, session, since="50 ms")
        session.execute("DROP EXTENSION outbox_relay CASCADE")
        assert session.execute("SHOW deadlock_timeout").fetchone() == ("50ms",)
    wait_until(lambda: workers(stage.pg, "postgres") == 0, 10, "the workers exit")


def test_two_databases_of_a_server_are_relayed_side_by_side(stage):
    for name in ("one", "two"):
        stage.pg.execute(f"CREATE DATABASE {name}")
        stage.pg.execute(SHARING, dbname=name)
        write_in(stage.pg, name)
    ids = committed_ids(stage.pg, "one") | committed_ids(stage.pg, "two")
    received = [message.event_id for message in read_queue(stage.broker, stage.queue, ids)]
    assert sorted(received) == sorted(ids)


def test_an_extension_created_anew_in_the_transaction_that_drops_it_relays(stage):
    stage.write(1)
    stage.wait_settled()
    stage.pg.psql("-c", "DROP EXTENSION outbox_relay CASCADE; CREATE EXTENSION outbox_relay; SELECT outbox.emit('anew', '1')")
    wait_until(lambda: stage.broker.depth(stage.queue) == 2, 30, "the new one's event is delivered")


@pytest.mark.server(max_worker_processes="4")
@pytest.mark.long
def test_a_server_of_many_databases_finds_the_one_with_the_extension_at_once(stage):
    for number in range(8):
        stage.pg.execute(f"CREATE DATABASE plain{number}")
    stage.pg.execute("DROP EXTENSION outbox_relay")
    stage.pg.execute("CREATE DATABASE last")
    stage.pg.execute("CREATE EXTENSION outbox_relay; SELECT outbox.emit('t', '1')", dbname="last")
    wait_until(lambda: stage.broker.depth(stage.queue) == 1, 30, "its first event is delivered")
    stage.pg.restart()
    stage.pg.execute("SELECT outbox.emit('t', '1')", dbname="last")
    wait_until(lambda: stage.broker.depth(stage.queue) == 2, 30, "so is that after a restart")


def test_a_reload_leaks_no_hint_of_a_valid_setting(make_server):
    pg = make_server(outbox_relay__initiator_tag="user_id", outbox_relay__webhook_allowed_networks="10.1.0.0/16").start()
    with pg.connect() as session:
        def used_after_reload(size):
            pg.set(outbox_relay__batch_size=size)
            wait_until(lambda: session.execute("SHOW outbox_relay.batch_size").fetchone() == (size,), what="the reload")
            return session.execute("SELECT used_bytes FROM pg_backend_memory_contexts WHERE name = 'ErrorContext'").fetchone()

        assert used_after_reload("10") == used_after_reload("20")


def test_the_databases_setting_narrows_what_is_relayed_and_a_reload_widens_it(stage):
    stage.pg.set(outbox_relay__databases="one")
    for name in ("one", "two"):
        stage.pg.execute(f"CREATE DATABASE {name}")
        stage.pg.execute(SHARING, dbname=name)
        write_in(stage.pg, name)
    one, two = committed_ids(stage.pg, "one"), committed_ids(stage.pg, "two")
    assert {message.event_id for message in read_queue(stage.broker, stage.queue, one)} == one
    assert workers(stage.pg, "two") == 0
    stage.pg.set(outbox_relay__databases=None)
    assert {message.event_id for message in read_queue(stage.broker, stage.queue, two)} == two


@pytest.mark.parametrize("command", ["ALTER DATABASE app RENAME TO renamed", "ALTER DATABASE app SET TABLESPACE other",
                                     "CREATE DATABASE copy TEMPLATE app", "DROP DATABASE app"])
def test_commands_that_need_a_database_for_themselves_find_its_workers_gone(stage, command):
    stage.pg.psql("-c", "SET allow_in_place_tablespaces = on", "-c", "CREATE TABLESPACE other LOCATION ''",
                  "-c", "CREATE DATABASE app")
    stage.pg.execute("CREATE EXTENSION outbox_relay", dbname="app")
    write_in(stage.pg, "app")
    ids = committed_ids(stage.pg, "app")
    read_queue(stage.broker, stage.queue, ids)
    stage.pg.execute(command)
    if "DROP" in command:
        return
    name = "renamed" if "RENAME" in command else "app"
    stage.pg.execute("INSERT INTO thing SELECT generate_series(101, 200)", dbname=name)
    new = committed_ids(stage.pg, name) - ids
    assert {message.event_id for message in read_queue(stage.broker, stage.queue, new)} == new


def test_who_may_not_copy_a_database_does_not_stop_its_relay_by_trying(stage):
    stage.write(1)
    pid = stage.lane_pid()
    stage.pg.execute("CREATE ROLE maker LOGIN CREATEDB")
    with stage.pg.connect("template1", user="maker") as session:
        for template, error in (("postgres", psycopg.errors.InsufficientPrivilege), ("1", psycopg.errors.InvalidCatalogName)):
            with pytest.raises(error):
                session.execute(f"CREATE DATABASE copy TEMPLATE {template}")
    assert stage.lane_pid() == pid


def test_a_failed_drop_database_gives_the_workers_back(stage):
    stage.pg.execute("CREATE DATABASE app")
    stage.pg.execute("CREATE EXTENSION outbox_relay", dbname="app")
    with stage.pg.connect("app"):
        with pytest.raises(psycopg.errors.ObjectInUse):
            stage.pg.execute("DROP DATABASE app")
    write_in(stage.pg, "app")
    ids = committed_ids(stage.pg, "app")
    assert {message.event_id for message in read_queue(stage.broker, stage.queue, ids)} == ids


def wait_for_restart(pg, condition, timeout, what):
    """PostgreSQL 15's postmaster sets its timeout before it unblocks signals. If the launcher exits in between, an idle
    server restarts it only after a minute. Empty connections wake the postmaster, as an application's would."""
    def wake_and_check():
        socket.create_connection(("127.0.0.1", pg.port)).close()
        return condition()

    wait_until(wake_and_check, timeout, what, interval=0.1)


@pytest.mark.core
def test_a_terminated_worker_of_each_kind_is_replaced(stage):
    stage.write(10)
    stage.wait_settled()
    for kind in ("lane", "keeper", "launcher"):
        (pid,) = stage.pg.pids(f"outbox_relay {kind}%")
        stage.pg.execute("SELECT pg_terminate_backend(%s)", (pid,))
        wait_for_restart(stage.pg, lambda: pid not in (now := stage.pg.pids(f"outbox_relay {kind}%")) and now, 15,
                         f"{kind} is replaced")
    stage.write(10)
    report = stage.report()
    assert report.exact(), report


@pytest.mark.server(max_connections="10")
def test_workers_come_up_in_a_server_whose_connections_are_all_taken(stage):
    stage.pg.execute("ALTER DATABASE postgres CONNECTION LIMIT 1")
    with contextlib.ExitStack() as held:
        with pytest.raises(psycopg.OperationalError, match="too many clients"):
            while True:
                session = held.enter_context(stage.pg.connect())
        session.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type LIKE 'outbox_relay%'")
        session.execute("SELECT outbox.emit('full', '1')")
        wait_for_restart(stage.pg, lambda: stage.broker.depth(stage.queue) == 1, 30, "the event is delivered")


def test_create_database_copies_a_template_that_has_the_extension_and_the_template_keeps_its_keeper(stage):
    stage.pg.execute("CREATE EXTENSION outbox_relay", dbname="template1")
    wait_until(lambda: stage.pg.value(WORKERS, ("template1",)) == 1, 20, "template1 has a keeper")
    stage.pg.execute("CREATE DATABASE plain")
    for dbname in ("template1", "plain"):
        wait_until(lambda name=dbname: stage.pg.value(WORKERS, (name,)) == 1, 20, f"{dbname} has a keeper")


def test_a_copied_log_gets_a_uuid_of_its_own_and_the_template_keeps_its_own(stage):
    def log_id(dbname):
        return stage.pg.value("SELECT log_id FROM outbox.installation", dbname=dbname)
    stage.pg.execute("CREATE DATABASE app")
    stage.pg.execute("CREATE EXTENSION outbox_relay", dbname="app")
    original = log_id("app")
    stage.pg.execute("CREATE DATABASE copy TEMPLATE app")
    copied = wait_until(lambda: (now := log_id("copy")) != original and now, 20, "the copy has a UUID of its own")
    stage.pg.restart()
    for dbname in ("app", "copy"):
        wait_until(lambda name=dbname: stage.pg.value(WORKERS, (name,)) == 1, 20, f"{dbname} has a keeper again")
    assert (log_id("app"), log_id("copy")) == (original, copied)


@pytest.mark.server(connected=False)
def test_what_the_settings_of_a_database_give_to_its_sessions_is_not_for_workers(stage):
    stage.write(100)
    ids = committed_ids(stage.pg, "postgres")
    stage.pg.execute("CREATE ROLE app")
    for setting in ("role = app", "default_transaction_read_only = on", "statement_timeout = 1", "lock_timeout = 1",
                    "session_replication_role = replica", "search_path = ''", "datestyle = German"):
        stage.pg.execute(f"ALTER DATABASE postgres SET {setting}", dbname="template1")
    stage.pg.settings["outbox_relay.amqp_url"] = stage.broker.url()
    stage.pg.restart()
    assert {message.event_id for message in read_queue(stage.broker, stage.queue, ids, timeout=20)} == ids
