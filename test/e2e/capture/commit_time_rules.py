"""Plane's commit-time rules, by lists or by queries: no added deadlocks, and each issue's newest event matches the tables."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import processes, seeds, tracker
from harness.memory import PeakMemory
from harness.postgres import QUICK_DEADLOCKS
from harness.tracker import STALE_ISSUES
from harness.waiting import wait_blocked

ASSIGN = "INSERT INTO issue_assignees (issue_id, assignee_id) VALUES (%s, gen_random_uuid())"
RENAME = "UPDATE issues SET name = md5(random()::text) WHERE id = %s"
LOAD = "INSERT INTO issues (name) SELECT 'issue ' || i FROM generate_series(1, %s) AS i RETURNING id"
EVENTS = "SELECT count(*) FROM outbox.event"

both_ways = pytest.mark.parametrize("queries", [False, True], ids=["lists", "queries"])


@pytest.fixture
def queries():
    return False


@pytest.fixture
def pg(make_server, queries):
    return tracker.install(make_server(installed=True, outbox_relay__databases="none").start(), queries)


def assign_then_rename(chance, issues):
    issue = chance.choice(issues)
    return chance.choice([[(ASSIGN, issue), (RENAME, issue)], [(RENAME, issue)]])


def assign_to_three(chance, issues):
    return [(ASSIGN, issue) for issue in chance.sample(issues, 3)]


def load_new_issues(chance, issues):
    return [(LOAD, (100,)), (LOAD, (900,))]


def mixed(chance, issues):
    return assign_to_three(chance, issues) + chance.choice([[(LOAD, (300,))], assign_then_rename(chance, issues)])


def deadlocks_in(pg, workload, connections, transactions):
    issues, seed = pg.execute(LOAD, (20,)), seeds.chosen()

    def write(number):
        chance, deadlocks = random.Random(seed + number), 0
        with pg.connect(options=QUICK_DEADLOCKS) as session:
            for _ in range(transactions // connections):
                try:
                    with session.transaction():
                        for sql, parameters in workload(chance, issues):
                            session.execute(sql, parameters)
                            time.sleep(0.002)
                except psycopg.errors.DeadlockDetected:
                    deadlocks += 1
        return deadlocks

    with ThreadPoolExecutor(connections) as pool:
        return sum(pool.map(write, range(connections)))


@both_ways
@pytest.mark.parametrize("workload, connections, transactions", [
    (assign_then_rename, 8, 400), (assign_to_three, 8, 400), (load_new_issues, 2, 10), (mixed, 8, 40)])
def test_ordinary_transactions_do_not_deadlock(pg, note, workload, connections, transactions):
    deadlocks = deadlocks_in(pg, workload, connections, transactions)
    stale = pg.value(STALE_ISSUES)
    note(f"{deadlocks} deadlocks in {transactions} transactions, {pg.value(EVENTS)} events, {stale} stale issues")
    assert (deadlocks, stale) == (0, 0)
    assert pg.value(EVENTS) >= pg.value("SELECT (SELECT count(*) FROM issues) + count(DISTINCT (issue_id, xmin::text))"
                                        " FROM issue_assignees")


@pytest.mark.parametrize("queries", [True])
def test_the_workload_deadlocks_with_immediate_locks(pg):
    tracker.set_serialize(pg, "true")
    assert any(deadlocks_in(pg, assign_to_three, 8, 80) for _ in range(20))


@both_ways
@pytest.mark.parametrize("end, lists", [("COMMIT", [0, 1, 2]), ("ROLLBACK", [0, 1])])
@pytest.mark.core("COMMIT-lists0-lists")
def test_a_prepared_transaction_keeps_its_events_and_keys_over_a_restart(pg, end, lists):
    (issue,) = pg.execute(LOAD, (1,))
    with pg.connect() as session:
        session.execute("BEGIN")
        session.execute(ASSIGN, issue)
        session.execute("PREPARE TRANSACTION 'first'")
    pg.restart()
    with pg.connect(autocommit=False) as second, ThreadPoolExecutor() as pool:
        second.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        second.execute(ASSIGN, issue)
        committing = pool.submit(second.commit)
        wait_blocked(pg, second.info.backend_pid)
        pg.execute(f"{end} PREPARED 'first'")
        committing.result()
    assert pg.value("SELECT array_agg(json_array_length(payload #> '{data,assignee_ids}') ORDER BY id)"
                    " FROM outbox.event") == lists


@both_ways
def test_a_deferred_foreign_key_takes_its_row_lock_before_any_key_is_locked(pg):
    pg.execute("ALTER TABLE issue_assignees ALTER CONSTRAINT issue_assignees_issue_id_fkey DEFERRABLE INITIALLY DEFERRED")
    (issue,) = pg.execute(LOAD, (1,))
    with pg.connect(autocommit=False) as linking, pg.connect(autocommit=False) as locking, ThreadPoolExecutor() as pool:
        linking.execute(ASSIGN, issue)
        locking.execute("SELECT FROM issues FOR UPDATE")
        committing = pool.submit(linking.commit)
        wait_blocked(pg, linking.info.backend_pid)
        locking.execute(RENAME, issue)
        locking.commit()
        committing.result()
    assert (pg.value(EVENTS), pg.value(STALE_ISSUES)) == (3, 0)


def test_a_rule_reads_a_foreign_table_at_commit(pg):
    pg.execute(f"""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER self FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{pg.port}');
        CREATE USER MAPPING FOR postgres SERVER self;
        CREATE FOREIGN TABLE remote (name text) SERVER self OPTIONS (table_name 'issue_types');
        INSERT INTO issue_types (name) VALUES ('issue 2');
        ALTER TABLE issues OWNER TO postgres;
        SELECT outbox.alter_rule('issues', '{{"enrich": {{"n": "SELECT count(*) FROM remote WHERE name = $1.name"}}}}')""")
    pg.execute(LOAD, (5,))
    assert pg.value("SELECT string_agg(payload #>> '{data,n}', '' ORDER BY id) FROM outbox.event") == "01000"


@pytest.mark.core
def test_queued_events_are_delivered_in_order_and_can_be_traced(stage):
    stage.pg.execute("""CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t', '{"serialize": "commit"}')""")
    with stage.pg.connect(autocommit=False) as session:
        session.execute("INSERT INTO t VALUES (1)")
        (emitted,) = session.execute("SELECT outbox.emit('t.seen', '{}', 't', '1')").fetchone()
        session.execute("DELETE FROM t")
    _, messages = stage.read()
    assert [message.event_type for message in messages] == ["t.created", "t.seen", "t.deleted"]
    assert messages[1].event_id == str(emitted)
    stage.wait_settled()
    assert stage.pg.value("SELECT state FROM outbox.trace(%s)", (emitted,)) == "processed"


@both_ways
@pytest.mark.parametrize("rows", [30_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_a_large_transaction_commits_in_order_and_in_bounded_memory(pg, note, queries, rows):
    with pg.connect() as session:
        session.execute(LOAD, (10,))
        before = processes.anonymous_memory(session.info.backend_pid)
        memory = PeakMemory(session.info.backend_pid)
        with session.transaction():
            for first in range(0, rows, 10_000):        # PostgreSQL's own trigger queue grows with the statement
                session.execute("INSERT INTO issues (name, sequence_id) SELECT repeat('n', 250), %s + i"
                                " FROM generate_series(1, 10000) AS i", (first,))
        growth = memory.finish() - before
    note(f"{rows} rows: the backend grew by {growth / 1e6:.1f} MB")
    assert growth < (12e6 if queries else 28e6)
    assert pg.value("SELECT count(*) FROM (SELECT (payload #>> '{data,sequence_id}')::int AS sequence_id,"
                    " row_number() OVER (ORDER BY id) - 10 AS place FROM outbox.event) AS e WHERE sequence_id = place") == rows


SLOW = """CREATE FUNCTION slow() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(20); RETURN 1; END';
          CREATE TABLE t (id int PRIMARY KEY);
          SELECT outbox.track('t', '{"serialize": "commit", "enrich": {"n": "CASE $1.id WHEN 1 THEN slow() END"}}')"""


def test_statement_timeout_applies_to_the_queries_of_a_commit(pg):
    pg.execute(SLOW)
    with pg.connect(options="-c statement_timeout=1s") as session:
        for statement in ("INSERT INTO t VALUES (1)", "BEGIN; INSERT INTO t VALUES (1); COMMIT"):
            with pytest.raises(psycopg.errors.QueryCanceled, match="statement timeout"):
                session.execute(statement)
        session.execute("INSERT INTO t VALUES (2)")
        assert session.execute("SELECT entity_id FROM outbox.event").fetchall() == [("2",)]


@pytest.mark.parametrize("serialize", ["true", '"commit"'])
def test_a_commit_time_rule_behaves_like_a_plain_one(pg, serialize):
    pg.execute(f"""
        CREATE TABLE t (id int PRIMARY KEY, n int, body text); ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
        INSERT INTO t VALUES (1, 0, repeat('x', 100000));
        CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE t SET n = 1; RETURN NULL; END';
        CREATE TRIGGER touch BEFORE TRUNCATE ON t EXECUTE FUNCTION touch();
        SELECT outbox.track('t', '{{"serialize": {serialize}, "enrich": {{"rows": "SELECT count(*) FROM t"}}}}')""")
    pg.execute("TRUNCATE t")
    pg.execute("INSERT INTO t VALUES (2, 0, ''); SELECT outbox.emit('after', '{}', event_id => gen_random_uuid());"
               " SELECT outbox.capture_off(); INSERT INTO t VALUES (3); SET TRANSACTION READ ONLY")
    events = pg.execute("SELECT event_type, length(payload #>> '{data, body}') FROM outbox.event ORDER BY id")
    assert events == [("t.updated", 100000), ("t.truncated", None), ("t.created", 0), ("after", None), ("outbox.uncaptured", None)]
    assert pg.value("SELECT payload #> '{data, rows}' FROM outbox.event WHERE event_type = 't.updated'") == 1
