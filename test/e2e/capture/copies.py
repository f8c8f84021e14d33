"""Under a default rule, a table's events add up to the table, or an outbox.uncaptured event says that they do not."""

import random
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import editions, seeds
from harness.waiting import wait_blocked

PARTITIONED = """CREATE TABLE t (id int PRIMARY KEY {}, n int, body text, deleted_at timestamptz) PARTITION BY RANGE (id);
                 CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF t DEFAULT"""
ROWS = "SELECT id::text, to_jsonb(t) FROM t WHERE deleted_at IS NULL"


@pytest.fixture(params=editions.EDITIONS)
def either(request, make_server):
    with editions.connected(make_server, request.param) as edition:
        yield edition


@pytest.fixture
def db(make_server):
    with editions.connected(make_server, "extension") as edition:
        yield edition


def types(db):
    return [" ".join(filter(None, row)) for row in db.news("event_type, entity_id")]


class Receiver:
    """Keeps a copy as the manual says."""

    def __init__(self, db):
        self.db, self.rows, self.renewals, self.fetches = db, {}, 0, 0

    def catch_up(self):
        events, table = self.db.news(), dict(self.db.run(ROWS))
        for event_type, key, payload in events:
            if event_type == "outbox.uncaptured":
                self.rows, self.renewals = table, self.renewals + 1
                return
            if event_type == "t.truncated":
                self.rows = {}
            elif event_type == "t.deleted":
                del self.rows[key]
            else:
                assert (key in self.rows) == (event_type == "t.updated")
                omitted = {name: table.get(key, {}).get(name) for name in payload.get("omitted", [])}
                self.fetches += len(omitted)
                self.rows[key] = omitted | payload["data"]
        assert self.rows == table


def random_write(rng, is_deferrable):
    key, other = rng.randrange(20), rng.randrange(20)
    return rng.choice([
        *[f"INSERT INTO t VALUES ({key}, 0, 'a', {rng.choice(('NULL', 'NULL', 'now()'))})"] * 4,
        f"UPDATE t SET n = n + 1 WHERE id <= {key}",
        f"UPDATE t SET deleted_at = now() WHERE id = {key}",
        f"UPDATE t SET deleted_at = NULL, n = 0 WHERE id % 5 = {key % 5}",
        f"UPDATE t SET id = {other}, deleted_at = {rng.choice(('deleted_at', 'deleted_at', 'NULL', 'now()'))} WHERE id = {key}",
        f"UPDATE t SET body = repeat('{key}', {rng.choice((1, 3000))}) WHERE id % 7 = {key % 7}",
        f"DELETE FROM t WHERE id = {key}",
        *[f"UPDATE t SET id = {key + other} - id WHERE id IN ({key}, {other})",
          f"INSERT INTO t SELECT id, -1, body FROM t WHERE id = {key}; DELETE FROM t WHERE id = {key} AND n >= 0"] * is_deferrable])


def random_ddl(rng, is_extension):
    return rng.choice(["TRUNCATE t", "ALTER TABLE t ALTER body TYPE varchar", *[
        "TRUNCATE low", "DROP TABLE low; CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10)",
        "ALTER TABLE t DETACH PARTITION low; UPDATE low SET n = 77; ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10)",
        "ALTER TABLE t ALTER n TYPE int USING n + 100"] * is_extension])


@pytest.mark.parametrize("key", ["", "DEFERRABLE INITIALLY DEFERRED"])
@pytest.mark.parametrize("name", editions.EDITIONS)
def test_a_receiver_ends_equal_to_the_table_or_is_told(make_server, note, name, key):
    seed = seeds.chosen()
    rng, is_extension = random.Random(seed), name == "extension"
    with editions.connected(make_server, name) as db:
        db.run("SET timezone = 'UTC';" + PARTITIONED.format(key))
        db.track("t", {"max_event_size": 2048} if is_extension else {})
        receiver, committed = Receiver(db), 0
        for _ in range(400):
            try:
                db.run(random_ddl(rng, is_extension) if rng.random() < 0.05 else
                       "; ".join(random_write(rng, bool(key)) for _ in range(rng.randint(1, 3))))
                committed += 1
            except psycopg.errors.UniqueViolation:
                pass
            receiver.catch_up()
    note(f"seed {seed}: {committed} transactions, {receiver.fetches} omitted values, {receiver.renewals} times told")
    assert committed > 100


@pytest.mark.core
def test_a_soft_deleted_row_is_gone_and_a_new_key_is_a_new_row(either):
    either.run("CREATE TABLE t (id int PRIMARY KEY, n int, deleted_at timestamptz)")
    either.track("t", {"verbs": {"update": None}})
    for alters in False, True:      # the SQL edition has other code for the first write after a migration
        for sql, expected in (("INSERT INTO t VALUES (1, 0, NULL), (2, 0, now())", ["t.created 1"]),
                              ("UPDATE t SET id = 3 WHERE id = 1", ["t.deleted 1", "t.created 3"]),
                              ("UPDATE t SET deleted_at = now()", ["t.deleted 3"]), ("UPDATE t SET n = 1, id = id + 10", []),
                              ("UPDATE t SET deleted_at = NULL WHERE id = 12", ["t.created 12"]),
                              ("DELETE FROM t", ["t.deleted 12"]),
                              ("INSERT INTO t VALUES (4, 0, 'infinity'); DELETE FROM t", ["t.created 4", "t.deleted 4"])):
            either.run("ALTER TABLE t DROP IF EXISTS more, ADD more int;" * alters + sql)
            assert types(either) == expected, sql


def test_no_event_calls_a_living_entity_deleted(either):
    either.run("CREATE TABLE t (id int PRIMARY KEY, parent int, deleted_at timestamptz); INSERT INTO t VALUES (1, 7), (2, 7)")
    either.track("t", {"entity_id": "parent"})
    either.run("UPDATE t SET parent = 8 WHERE id = 1")
    assert types(either) == ["t.updated 8"]
    either.alter_rule("t", {"verbs": {"insert": None}})
    for value in "now()", "now() - interval '1 day'", "NULL":
        either.run(f"UPDATE t SET deleted_at = {value} WHERE id = 1")
    assert types(either) == ["t.deleted 8", "t.updated 8"]


def test_a_swap_of_deferrable_keys_loses_no_row(either):
    either.run("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)")
    either.track("t")
    either.run("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id) DEFERRABLE; UPDATE t SET id = 3 - id")
    assert sorted(types(either)) == ["t.updated 1", "t.updated 2"]


def test_only_the_largest_values_are_left_out(db):
    db.run("CREATE TABLE t (id int PRIMARY KEY, title text, body text, odd json)")
    db.track("t", {"enrich": {"size": "length($1.body)"}})
    db.run("""INSERT INTO t VALUES (1, 'a', repeat('x', 16 * 1024 * 1024), '["\\u0000", "}"]');
              UPDATE t SET title = 'b', body = 'c'""")
    created, updated = (payload for _, _, payload in db.news())
    assert created["data"] == {"id": 1, "title": "a", "odd": ["\0", "}"], "size": 2 ** 24} and created["omitted"] == ["body"]
    assert (updated["data"]["body"], updated["previous_attributes"], updated["omitted"]) == ("c", {"title": "a"}, ["body"])


def test_ddl_makes_one_event_if_it_changes_rows(db):
    db.run(PARTITIONED.format("") + """; CREATE TABLE owner (id int PRIMARY KEY); CREATE TYPE mood AS ENUM ('a');
                                       ALTER TABLE t ADD mood mood, ADD hidden text""")
    db.track("t", {"exclude": ["hidden"]})
    db.track("owner", {"lists": {"items": {"table": "t", "key": "id", "value": "id"}}})
    own, both = ["t"], ["owner", "t"]
    for sql, told in (("TRUNCATE low, high", both), ("DROP TABLE low, high", both), ("ALTER TABLE t DETACH PARTITION low", both),
                      ("TRUNCATE t, low", []), ("DROP TABLE t", []), ("DELETE FROM low; TRUNCATE low; DROP TABLE low", []),
                      ("CREATE TABLE more (LIKE t); ALTER TABLE t ATTACH PARTITION more FOR VALUES FROM (50) TO (60)", []),
                      ("ALTER TABLE t ALTER n TYPE bigint USING n::bigint, ALTER body TYPE varchar", []),
                      ("ALTER TABLE t ALTER hidden TYPE int USING 0", []), ("ALTER TABLE t ALTER n TYPE text", own),
                      ("ALTER TABLE t ALTER body TYPE text USING upper(body), ALTER n TYPE int USING 0", own),
                      ("ALTER TABLE t ALTER body TYPE text USING body::varchar(2)", own), ("ALTER TABLE t DROP deleted_at", own),
                      ("ALTER TYPE mood RENAME VALUE 'a' TO 'b'", own)):
        db.run("BEGIN; INSERT INTO owner VALUES (1); INSERT INTO t VALUES (1), (11); SELECT outbox.flush();" + sql)
        assert db.run("SELECT entity_type FROM outbox.event WHERE event_type = 'outbox.uncaptured' ORDER BY 1") == [
            (name,) for name in told], sql
        db.run("ROLLBACK")


def test_the_sql_edition_reports_a_copy_that_has_replaced_a_table(make_server):
    with editions.connected(make_server, "SQL edition") as db:
        db.run("CREATE TABLE first (id int PRIMARY KEY); SELECT outbox.track('first'); ALTER TABLE first RENAME TO t")
        db.run("INSERT INTO t VALUES (1); DELETE FROM outbox.event")
        db.run("CREATE TABLE copy (LIKE t INCLUDING ALL); ALTER TABLE t RENAME TO t_old; ALTER TABLE copy RENAME TO t")
        assert db.run("SELECT * FROM outbox.health()") == [
            ("failing", ["capture disabled: table public.t: it has taken the name of a tracked table, but is not tracked"])]
        db.run("SELECT outbox.untrack('t')")
        assert db.run("SELECT status FROM outbox.health()") == [("ok",)]


def rewrite(pg, table):
    """Each of these makes the table look empty to an older snapshot."""
    is_19 = pg.value("SELECT current_setting('server_version_num')::int >= 190000")
    return f"REPACK (CONCURRENTLY) {table}" if is_19 else f"ALTER TABLE {table} ADD stamp float DEFAULT random()"


@pytest.mark.parametrize("serialize", [False, "commit"])
def test_a_function_of_a_rule_sees_the_rows_of_a_table_that_is_rewritten_meanwhile(db, serialize):
    db.run("""CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE names (id int PRIMARY KEY); INSERT INTO names VALUES (1);
              CREATE FUNCTION known() RETURNS bigint STABLE LANGUAGE plpgsql
                  AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN (SELECT count(*) FROM names); END'""")
    db.track("t", {"data_query": "SELECT $1.id WHERE known() > 0", "serialize": serialize})
    # REPACK starts by waiting for the transactions that write, so it comes first, and a reader keeps it from finishing.
    with ThreadPoolExecutor() as pool, db.pg.connect() as reader:
        reader.execute("SELECT pg_advisory_lock(7); BEGIN; LOCK names IN ACCESS SHARE MODE")
        rewriting = pool.submit(db.pg.execute, rewrite(db.pg, "names"))
        wait_blocked(db.pg, by=reader.info.backend_pid)
        write = pool.submit(db.run, "INSERT INTO t VALUES (1), (2)")
        wait_blocked(db.pg, db.session.info.backend_pid, by=reader.info.backend_pid)
        reader.execute("COMMIT")
        rewriting.result()
        reader.execute("SELECT pg_advisory_unlock(7)")
        write.result()
    assert types(db) == ["t.created 1", "t.created 2"]


def test_a_transaction_that_is_older_than_a_rewrite_must_be_retried(either):
    either.run(PARTITIONED.format("") + "; INSERT INTO t VALUES (1)")
    either.track("t")
    is_extension = either.run("SELECT 1 FROM pg_extension WHERE extname = 'outbox_relay'")
    either.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
    either.pg.execute(rewrite(either.pg, "low") if "REPACK" in rewrite(either.pg, "low") else "TRUNCATE low")
    with pytest.raises(psycopg.errors.SerializationFailure):
        either.run("SELECT outbox.reconcile('t')" if is_extension else "SELECT outbox.backfill('t')")
    either.run("ROLLBACK")
