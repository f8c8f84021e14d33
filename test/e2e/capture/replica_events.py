"""A logical replica makes the events that its source would. The source has the same rules here, to show what those are."""

import threading

import psycopg
import pytest

from harness import plane_workload, replicas, seeds, tracker
from harness.replicas import catch_up, events
from harness.waiting import wait_until


@pytest.fixture
def servers(make_server):
    source = make_server(**replicas.SOURCE, outbox_relay__databases="none").start().install()
    return source, make_server(installed=True, **replicas.REPLICA, outbox_relay__databases="none").start().install()


def on_both(servers, sql):
    for server in servers:
        server.execute(sql)


def assert_same_events(servers):
    source, replica = servers
    catch_up(source)
    expected = events(source)
    assert events(replica) == expected
    return sum(map(len, expected.values()))


@pytest.mark.parametrize("options", ["streaming = off", "streaming = on, binary = true"])
def test_a_random_workload_on_plane_gives_the_same_events(servers, note, options):
    source, replica = map(tracker.install, servers)
    seed = seeds.chosen()
    workload = plane_workload.Workload(seed)
    with source.connect(user=tracker.OWNER) as session:
        plane_workload.prepare(session)
        replicas.subscribe(source, replica, options)
        for _ in range(400):
            workload.transaction(session)
    count = assert_same_events(servers)
    types = source.value("SELECT count(DISTINCT event_type) FROM outbox.event")
    assert count > 500 and types > 25
    note(f"{count} events of {types} types, 0 differ, SEED={seed}")


ISSUES = """
    CREATE ROLE ann; GRANT CREATE ON SCHEMA public TO ann; SET ROLE ann;
    CREATE TABLE issues (id int PRIMARY KEY, name text, body text);
    CREATE TABLE tags (issue_id int, tag text, PRIMARY KEY (issue_id, tag));
    RESET ROLE;
    SELECT outbox.track('issues', '{"lists": {"tags": {"table": "tags", "key": "issue_id", "value": "tag"}},
                                    "enrich": {"run_by": "SELECT current_user::text"}}')"""


@pytest.mark.core
def test_streamed_and_prepared_transactions_make_events_only_if_they_commit(servers):
    source, replica = servers
    on_both(servers, ISSUES)
    replicas.subscribe(source, replica)
    bulk = "INSERT INTO issues SELECT i, 'n' FROM generate_series({0}, {0} + 999) AS i; INSERT INTO tags VALUES ({0}, 'a');"
    kept, undone, prepared = (bulk.format(first) for first in (0, 1000, 2000))
    with source.connect() as session:
        session.execute(f"BEGIN; {kept} SAVEPOINT s; {undone} ROLLBACK TO s; COMMIT; BEGIN; {undone} ROLLBACK")
        for end, count in ("ROLLBACK", 1000), ("COMMIT", 2000):
            session.execute(f"BEGIN; {prepared} PREPARE TRANSACTION 'p'")
            assert assert_same_events(servers) == 1000
            session.execute(f"{end} PREPARED 'p'")
            assert assert_same_events(servers) == count
    wait_until(lambda: source.value("SELECT stream_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = 'app'"))


@pytest.mark.parametrize("option, since", [("two_phase = true", 150000), ("streaming = parallel", 160000)])
def test_a_subscription_that_applies_open_transactions_is_refused(servers, option, since):
    source, replica = servers
    if replica.version_number() < since:
        pytest.skip("this server has no such option")
    on_both(servers, ISSUES)
    source.execute("CREATE PUBLICATION p FOR TABLE issues")
    replica.execute(f"CREATE SUBSCRIPTION app CONNECTION '{source.dsn()}' PUBLICATION p WITH ({option})")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="before they have committed"):
        replica.execute("SELECT outbox.capture_replicated()")


def test_unchanged_toast_values_truncate_and_the_rules_role(servers):
    source, replica = servers
    on_both(servers, ISSUES)
    replicas.subscribe(source, replica)
    for sql in ("INSERT INTO issues SELECT 1, 'a', string_agg(md5(i::text), '') FROM generate_series(1, 1000) AS i",
                "UPDATE issues SET name = 'b'", "INSERT INTO tags VALUES (1, 'x'), (1, 'y')", "TRUNCATE tags",
                "UPDATE issues SET id = 2", "TRUNCATE issues"):
        source.execute(sql)
    assert assert_same_events(servers) == 7
    assert replica.execute("SELECT DISTINCT length(payload #>> '{data,body}'), payload #>> '{data,run_by}' FROM outbox.event"
                           " WHERE entity_id IS NOT NULL") == [(32_000, "ann")]


@pytest.mark.parametrize("via_root", [True, False])
def test_partitions(servers, via_root):
    source, replica = servers
    # PostgreSQL 15.18 and 18.6 log this for any AFTER trigger. 15.20 has the fix, so a leak of ours shows there.
    if via_root and not 150020 <= replica.version_number() < 160000:
        replica.provoked += ['relcache reference leak: relation "logs_', 'resource was not closed: relation "logs_']
    on_both(servers, """CREATE TABLE logs (id int, day int, note text, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
                        CREATE TABLE logs_1 PARTITION OF logs FOR VALUES IN (1); SELECT outbox.track('logs')""")
    replicas.subscribe(source, replica, via_root=via_root)
    on_both(servers, "CREATE TABLE logs_2 (note text, day int NOT NULL, id int NOT NULL);"
                     " ALTER TABLE logs ATTACH PARTITION logs_2 FOR VALUES IN (2)")
    if not via_root:
        replicas.wait_problem(replica, "table not replicated", "logs_2")
        source.execute("GRANT SELECT ON logs_2 TO relay")
        replica.execute("ALTER SUBSCRIPTION app REFRESH PUBLICATION")
        wait_until(lambda: replica.value("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"))
    for sql in ("INSERT INTO logs VALUES (1, 1), (2, 2)", "UPDATE logs SET note = 'n'", "UPDATE logs SET day = 2",
                "DELETE FROM logs"):
        source.execute(sql)
    assert assert_same_events(servers) == 8
    replica.execute("SELECT outbox.capture_replicated()")     # asks the source again
    details = replica.execute("SELECT detail FROM outbox.problems() WHERE problem ~ 'subscription|replicated'")
    assert ["misses a TRUNCATE" in detail for detail, in details] == ([] if via_root else [True])


def test_later_rules_and_lists_capture_replicated_changes_too(servers):
    source, replica = servers
    on_both(servers, """CREATE TABLE issues (id int PRIMARY KEY);
                        CREATE TABLE tags (issue_id int, tag text, PRIMARY KEY (issue_id, tag));
                        CREATE TABLE messages (id int PRIMARY KEY, type text, payload json)""")
    replicas.subscribe(source, replica)
    on_both(servers, """SELECT outbox.track('issues', '{"verbs": {"truncate": null}}'), outbox.adopt('messages');
        SELECT outbox.alter_rule('issues', '{"verbs": {"truncate": "emptied"},
                                             "lists": {"tags": {"table": "tags", "key": "issue_id", "value": "tag"}}}');
        ALTER TABLE tags DISABLE TRIGGER USER; ALTER TABLE issues DISABLE TRIGGER USER;
        SELECT outbox.track(target, rule) FROM outbox.rules LIMIT 1""")
    for sql in ("INSERT INTO issues VALUES (1)", "INSERT INTO tags VALUES (1, 'a')", "TRUNCATE tags", "TRUNCATE issues",
                "INSERT INTO messages VALUES (1, 'sent', '1'); DELETE FROM messages"):
        source.execute(sql)
    assert assert_same_events(servers) == 5


def test_capture_is_switched_without_a_deadlock_while_changes_are_applied(servers):
    def write():
        with source.connect() as session:
            while not done.is_set():
                for tables in ("a", "b", "c"), ("c", "b", "a"):
                    session.execute(";".join(f"UPDATE {table} SET n = n + 1" for table in tables))

    source, replica = servers
    for table in "abc":
        on_both(servers, f"CREATE TABLE {table} (id int PRIMARY KEY, n int)")
        source.execute(f"INSERT INTO {table} SELECT i, 0 FROM generate_series(1, 20) AS i")
        replica.execute(f"SELECT outbox.track('{table}')")
    replicas.subscribe(source, replica)
    done = threading.Event()
    writer = threading.Thread(target=write)
    writer.start()
    try:
        for number in range(10):
            assert replica.value("SELECT outbox.capture_replicated(%s)", (number % 2 == 1,)) == 3
    finally:
        done.set()
        writer.join()
    assert replica.value("SELECT outbox.capture_replicated()") == 0
    assert "deadlock" not in replica.log_text()
