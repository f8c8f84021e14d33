"""Rules with SQL, masks and lists in the SQL edition: migrations that break them, restores, other roles and concurrent writers."""

import hashlib
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import roles, seeds, sql_edition, tracker
from harness.sql_edition import SCRIPT, call, take
from harness.waiting import wait_until

TABLES = """CREATE TABLE t (id int PRIMARY KEY, kind int DEFAULT 1, is_public boolean DEFAULT true, email text DEFAULT 'SECRET');
            CREATE TABLE kinds (id int PRIMARY KEY, name text, secret text DEFAULT 'SECRET'); INSERT INTO kinds VALUES (1, 'bug');
            CREATE TABLE tags (t_id int, tag text, is_live boolean DEFAULT true, secret text DEFAULT 'SECRET');
            SELECT outbox.set_mask_salt('pepper')"""
RULE = {"condition": "is_public", "mask": {"email": "sha256"}, "enrich": {"name": "SELECT name FROM kinds WHERE id = $1.kind"},
        "lists": {"tags": {"table": "tags", "key": "t_id", "value": "tag", "condition": "is_live"}}}
WRITE = "INSERT INTO t (id) VALUES ({0}); INSERT INTO tags VALUES ({0}, 'a')"
HASH = hashlib.sha256(b"pepperSECRET").hexdigest()


def data(number):
    return {"id": number, "kind": 1, "is_public": True, "email": HASH, "tags": ["a"], "name": "bug"}


@pytest.fixture
def pg(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(server, "ann", f"{TABLES}; {call('track', 't', RULE)}; GRANT ALL ON t, tags TO bob")
    return server


@pytest.fixture
def ann(pg):
    with pg.connect(user="ann") as session:
        yield session


def health(session):
    status, reasons = session.execute("SELECT * FROM outbox.health()").fetchone()
    return status, " ".join(reasons)


BREAKING = {
    "ALTER TABLE t DROP is_public, ADD is_public boolean DEFAULT true": 'column "is_public" of public.t, which is gone',
    "ALTER TABLE kinds DROP name CASCADE; ALTER TABLE kinds RENAME secret TO name": 'column "name" of public.kinds, which is gone',
    "CREATE EXTENSION citext; ALTER TABLE kinds ALTER name TYPE citext": "which has another type",
    "ALTER TABLE t ALTER kind TYPE text": "operator does not exist",
    "DROP TABLE kinds": '"kinds", which is gone',
    "ALTER TABLE kinds ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY": "has row security",
    "ALTER TABLE tags DROP tag; ALTER TABLE tags RENAME secret TO tag": 'list "tags" is broken',
    "ALTER TABLE tags DROP is_live": 'list "tags" is broken',
}


@pytest.mark.parametrize("migration", BREAKING)
def test_a_migration_that_breaks_the_rule_fails_no_write_and_leaks_nothing(ann, migration):
    ann.execute(WRITE.format(1))
    assert take(ann) == [data(1)]
    ann.execute(f"{WRITE.format(2)}; {migration}")
    status, reasons = health(ann)
    assert status == "failing" and BREAKING[migration] in reasons
    ann.execute("INSERT INTO t (id) VALUES (3); INSERT INTO tags VALUES (3)")
    ann.execute("DELETE FROM t")
    events = take(ann, "json_build_array(event_type, payload -> 'data')")
    assert [(kind, each["inserted"], each["updated"], each["deleted"]) for kind, each in events] == [
        ("outbox.uncaptured", 1, 0, 0), ("outbox.uncaptured", 1, 1, 0), ("outbox.uncaptured", 0, 0, 3)]
    assert "SECRET" not in str(events) and BREAKING[migration] in events[-1][1]["reason"]
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="cannot run"):
        ann.execute("SELECT outbox.backfill('t')")
    ann.execute(call("alter_rule", "t", dict.fromkeys(["condition", "enrich", "lists"])) + "; INSERT INTO t (id) VALUES (4)")
    assert (health(ann)[0], take(ann, "event_type")) == ("ok", ["t.created"])


def test_a_restored_rule_follows_the_renames_before_the_dump_and_redacts_without_its_salt(pg, ann):
    ann.execute("ALTER TABLE t RENAME email TO mail; ALTER TABLE tags RENAME tag TO label; ALTER TABLE tags RENAME secret TO tag")
    ann.execute("ALTER TABLE kinds RENAME name TO title; ALTER TABLE kinds RENAME secret TO name")
    with sql_edition.restore(pg) as copy:
        copy.execute("INSERT INTO tags VALUES (1, 'a'); INSERT INTO kinds VALUES (1, 'bug')")
        copy.execute("INSERT INTO t VALUES (1)")
        assert take(copy) == [{"id": 1, "kind": 1, "is_public": True, "mail": "[redacted]", "tags": ["a"], "name": "bug"}]
        assert "no salt" in health(copy)[1]
        copy.execute("SELECT outbox.set_mask_salt('pepper'); ALTER TABLE t ADD email text DEFAULT 'SECRET'; DELETE FROM tags")
        assert take(copy) == [data(1) | {"mail": HASH, "tags": []}]
        assert health(copy)[1].endswith("though it read earlier ones of their names: public.kinds.name.")


def test_backfill_makes_the_payloads_of_capture(ann):
    ann.execute(f"{WRITE.format(1)}; INSERT INTO t (id, is_public) VALUES (2, false)")
    for rule in {}, dict.fromkeys(["enrich", "lists", "coalesce"]):
        ann.execute(f"{call('alter_rule', 't', rule)}; DELETE FROM t WHERE id = 1")
        ann.execute("DELETE FROM outbox.event; INSERT INTO t VALUES (1)")
        ann.execute("SELECT outbox.backfill('t')")
        created, snapshot = take(ann, "json_build_array(event_type, payload)")
        assert snapshot == ["t.snapshot", created[1]]


def test_only_the_installer_can_filter_a_backfill(pg, ann):
    ann.execute("""INSERT INTO t (id, is_public) SELECT i, i <> 2 FROM generate_series(1, 5) AS i;
                   INSERT INTO kinds VALUES (2), (4); GRANT USAGE ON SCHEMA outbox TO bob;
                   GRANT EXECUTE ON FUNCTION outbox.backfill TO bob""")
    take(ann)
    where = "id = 5 OR now() IS NOT NULL AND EXISTS (SELECT FROM kinds WHERE kinds.id = t.id AND name IS NULL)"
    ann.execute(call("backfill", "t", {"where": "id = 1", "max_rows": 4}))
    for options in {}, {"max_rows": 10}:    # another filter starts again
        ann.execute(call("backfill", "t", options | {"where": where}))
    assert take(ann, "entity_id") == ["1", "4", "5", "4", "5"]
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match='option "where"'):
        roles.run(pg, "bob", call("backfill", "t", {"where": where}))


def test_untracking_or_dropping_leaves_no_trigger_on_the_list_s_table(ann):
    generated = "SELECT count(*) FROM pg_proc WHERE proname ~ '^(capture|read|lists)_[0-9a-f]{12}$'"
    ann.execute("""ALTER TABLE tags DISABLE TRIGGER USER""")
    assert health(ann) == ("degraded", "capture disabled: table public.t: a trigger of its list in table public.tags is disabled")
    ann.execute(f"{call('track', 't', RULE)}; {WRITE.format(1)}; SELECT outbox.untrack('t')")
    assert take(ann) == [data(1)] and ann.execute(generated).fetchone() == (0,)
    ann.execute(f"{call('track', 't', RULE)}; DROP TABLE t; DELETE FROM tags")
    ann.execute("SELECT outbox.untrack('tags', if_exists => true)")
    assert take(ann) == [] and ann.execute(generated).fetchone() == (0,)


def test_a_rule_runs_no_code_of_another_role_and_takes_no_whole_row(pg, ann):
    roles.run(pg, "bob", """CREATE FUNCTION theirs(int) RETURNS boolean IMMUTABLE RETURN true; CREATE DOMAIN checked AS int;
                            CREATE TABLE bobs (t_id int); GRANT ALL ON bobs TO ann""")
    ann.execute("CREATE VIEW hiding AS SELECT theirs(id) FROM kinds")
    for change in ({"condition": "theirs(id)"}, {"variant": "SELECT theirs FROM hiding"}, {"variant": "$1.id::checked"},
                   {"variant": "SELECT t_id FROM bobs"}, {"lists": {"l": {"table": "bobs", "key": "t_id", "value": "t_id"}}}):
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="belongs to another role"):
            ann.execute(call("alter_rule", "t", change))
    for sql, problem in [("to_jsonb($1) - 'email'", "whole row"), ("SELECT to_jsonb(x) FROM (SELECT ($1).*) AS x", "whole row"),
                         ("1)), 2); SELECT (((3", "more than one")]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=problem):
            ann.execute(call("alter_rule", "t", {"variant": sql}))


def test_another_role_s_overload_does_not_run(pg, ann):
    ann.execute("CREATE FUNCTION label(anyelement) RETURNS text STABLE LANGUAGE sql AS 'SELECT 1::text'")
    ann.execute(call("alter_rule", "t", {"variant": "label($1.id)"}))
    roles.run(pg, "bob", "CREATE FUNCTION label(int) RETURNS text STABLE RETURN current_user")
    assert health(ann)[0] == "failing" and "label(integer) belongs to another role" in health(ann)[1]
    ann.execute(WRITE.format(1))
    roles.run(pg, "bob", "DROP FUNCTION label(int)")
    ann.execute(WRITE.format(2))
    assert take(ann, "event_type") == ["outbox.uncaptured", "1.created"]


def test_a_prepare_does_not_wait_for_a_prepared_transaction_for_good(pg):
    roles.run(pg, "ann", "INSERT INTO t VALUES (1)")
    pg.execute("ALTER SYSTEM SET max_prepared_transactions = 2")
    pg.stop()
    pg.start()
    prepare = "BEGIN; INSERT INTO tags VALUES (1, '{0}'); PREPARE TRANSACTION '{0}'"
    with pg.connect(user="ann") as session:
        session.execute(prepare.format("a"))
        with pytest.raises(psycopg.errors.DeadlockDetected, match="waited too long for a prepared transaction"):
            session.execute(prepare.format("b"))
        session.execute("COMMIT PREPARED 'a'")
        assert take(session)[-1] == data(1)


def test_a_hidden_value_need_not_fit_the_writer_s_encoding(ann):
    ann.execute("SET client_encoding = latin1; INSERT INTO t (id, email) VALUES (1, chr(8364))")
    assert take(ann, "entity_id") == ["1"]


def test_a_new_column_of_intervals_ignores_the_writer_s_settings(ann):
    ann.execute("CREATE TABLE u (id int PRIMARY KEY); SELECT outbox.track('u'); SET IntervalStyle = iso_8601")
    ann.execute("ALTER TABLE u ADD span interval DEFAULT '1 day'; INSERT INTO u SELECT generate_series(1, 3)")
    ann.execute("INSERT INTO u VALUES (4)")
    assert take(ann, "payload #>> '{data,span}'") == 4 * ["1 day"]


@pytest.mark.core
def test_a_writer_cannot_read_the_salt_or_suppress_an_event_unnoticed(pg, ann):
    ann.execute("SELECT outbox.grant_access('bob', 'application', 'testing', 'operator', 'pull')")
    for sql in "TABLE outbox.sql_edition_salt", "TABLE outbox.sql_edition_stage", "SELECT outbox.capture_off()":
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            roles.run(pg, "bob", sql)
    roles.run(pg, "bob", f"""INSERT INTO t VALUES (1); SELECT set_config('outbox.off', current_setting('outbox.staged'), true);
                             INSERT INTO tags VALUES (1, 'a'); RESET ALL; {WRITE.format(2)}""")
    roles.run(pg, "bob", f"{WRITE.format(4)}; RESET ALL; TRUNCATE t")
    assert take(ann) == [data(1), data(2), data(4), {}] and health(ann)[0] == "ok"
    roles.run(pg, "bob", f"SET outbox.staged = '(99,1)'; {WRITE.format(3)}")
    assert take(ann) == [] and health(ann)[0] == "failing" and "outbox.staged" in health(ann)[1]


def test_an_update_activates_the_keys_that_1_6_has_ignored(make_server):
    pg = sql_edition.stock_server(make_server)
    pg.execute("CREATE ROLE ann LOGIN; CREATE ROLE dumper LOGIN; CREATE ROLE puller; ALTER DATABASE postgres OWNER TO ann")
    with pg.connect(user="ann") as ann:
        ann.execute(sql_edition.released_script("1.6"))
        ann.execute(f"""{TABLES.rsplit(';', 1)[0]}; SET outbox.on_unsupported = warn;
                        {call('track', 't', RULE | {'mask': {'Email': None, 'kind': 'sha256'}})};
                        {call('track', 'kinds', {'condition': 'gone'})}; SELECT outbox.emit('a', '{{"data": 1}}');
                        SELECT outbox.grant_access('dumper', 'backup'), outbox.grant_access('puller', 'pull', 'application')""")
        with pytest.raises(psycopg.errors.UndefinedColumn, match="rule of table public.kinds has a key that was ignored"):
            ann.execute(SCRIPT)
        ann.execute(f"{call('alter_rule', 'kinds', {'condition': None})}; {SCRIPT} {WRITE.format(1)}")
        assert take(ann) == [1, data(1) | {"email": None, "kind": "[redacted]"}]
    pg.run_client("pg_dump", "--schema=outbox", user="dumper")
    assert not pg.value("SELECT has_table_privilege('puller', 'outbox.sql_edition_salt', 'SELECT')")


def test_ddl_between_writes_fails_no_commit_and_shows_no_tenant_another_s_list(ann):
    ann.execute(f"ALTER TABLE t ADD org text DEFAULT 'a', ADD price numeric; {call('alter_rule', 't', {'workspace_id': 'org'})}")
    ann.execute(WRITE.format(1))
    ann.execute("UPDATE t SET price = 1.5; ALTER TABLE t ALTER price TYPE numeric(9, 2); UPDATE t SET kind = 2")
    ann.execute("UPDATE t SET kind = 1; ALTER TABLE t ADD c int; UPDATE t SET org = 'b'; INSERT INTO tags VALUES (1, 'of b')")
    ann.execute("DELETE FROM tags; ALTER TABLE tags ALTER tag TYPE int USING 0")
    ann.execute("INSERT INTO t VALUES (2); DROP TABLE t; SELECT outbox.track('kinds')")
    assert take(ann, "concat_ws(' ', event_type, workspace_id, headers ->> 'outbox-moved-on')") == [
        "t.created a", "t.updated a", "t.updated a workspace", "t.updated b", "outbox.uncaptured", "outbox.uncaptured"]


@pytest.mark.parametrize("migration", ["RENAME TO status", "RENAME VALUE 'open' TO 'active'"])
def test_a_renamed_enum_fails_no_write(pg, ann, migration):
    ann.execute(f"""CREATE TYPE state AS ENUM ('open'); CREATE TABLE u (id int PRIMARY KEY, state state DEFAULT 'open');
                    {call('track', 'u', {'condition': "state = 'open'"})}; ALTER TYPE state {migration}""")
    roles.run(pg, "ann", "INSERT INTO u VALUES (1)")
    assert take(ann, "event_type") == ["outbox.uncaptured"] and health(ann)[0] == "failing"


def test_list_changes_that_no_trigger_sees_are_reported(pg, ann):
    ann.execute("INSERT INTO t VALUES (1)")
    ann.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    roles.run(pg, "ann", "INSERT INTO tags VALUES (1, 'a')")
    ann.execute("TRUNCATE tags; COMMIT")
    assert take(ann, "event_type") == ["t.created", "t.updated", "outbox.uncaptured"]
    ann.execute("CREATE TABLE copy (LIKE tags); ALTER TABLE tags RENAME TO old_tags; ALTER TABLE copy RENAME TO tags")
    assert health(ann) == ("failing", 'capture disabled: table public.t: table public.tags has replaced that of its list "tags"')


def test_a_list_s_writer_holds_up_a_migration_and_its_event_has_the_columns_at_commit(pg, ann):
    ann.execute("INSERT INTO t VALUES (1)")
    ann.execute("BEGIN; INSERT INTO tags VALUES (1, 'a')")
    with pytest.raises(psycopg.errors.LockNotAvailable):
        roles.run(pg, "ann", "SET lock_timeout = '100ms'; ALTER TABLE t ADD n int")
    ann.execute("ALTER TABLE t DROP email, ADD n int DEFAULT 7; COMMIT")
    assert take(ann)[-1] == {"id": 1, "kind": 1, "is_public": True, "n": 7, "tags": ["a"], "name": "bug"}


def test_an_old_snapshot_does_not_break_the_rule(pg, ann):
    ann.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    roles.run(pg, "ann", "CREATE TABLE copy AS TABLE kinds; DROP TABLE kinds; ALTER TABLE copy RENAME TO kinds")
    with pytest.raises(psycopg.errors.SerializationFailure):
        ann.execute(WRITE.format(1))
    ann.execute(f"ROLLBACK; {WRITE.format(1)}")
    assert take(ann) == [data(1)]


def test_a_backfill_fails_if_the_rule_s_sql_does(ann):
    ann.execute(f"{WRITE.format(1)}; {call('alter_rule', 't', {'variant': '1 / ($1.id - 1)'})}")
    with pytest.raises(psycopg.errors.DivisionByZero):
        ann.execute("SELECT outbox.backfill('t')")


def test_untracking_waits_for_the_writer_of_a_list(pg, ann):
    ann.execute("INSERT INTO t VALUES (1)")
    with ThreadPoolExecutor() as pool:
        ann.execute("BEGIN; INSERT INTO tags VALUES (1, 'a')")
        untracking = pool.submit(roles.run, pg, "ann", "SELECT outbox.untrack('t')")
        wait_until(lambda: pg.value("SELECT count(*) FROM pg_locks WHERE NOT granted"))
        ann.execute("COMMIT")
        untracking.result()
    assert take(ann)[-1] == data(1)


def test_an_immediate_lock_holds_up_only_its_own_key(pg, ann):
    ann.execute(call("track", "tags", {"entity_id": "t_id", "enrich": {"kinds": "SELECT count(*) FROM kinds"}}))
    one, other = pg.execute("""SELECT min(i), max(i) FROM generate_series(1, 9000) AS i GROUP BY outbox.slot_of('tags', i::text)
                                HAVING count(*) > 1""")[0]
    ann.execute(f"BEGIN; INSERT INTO tags VALUES ({one}), ({one})")
    roles.run(pg, "bob", f"SET lock_timeout = '5s'; INSERT INTO tags VALUES ({other})")
    with pytest.raises(psycopg.errors.LockNotAvailable):
        roles.run(pg, "bob", f"SET lock_timeout = '200ms'; INSERT INTO tags VALUES ({one})")


def change_issues(pg, isolation, seed, transactions):
    """Each transaction changes its rows in one order, so the writers cannot deadlock by themselves."""
    rng, outcomes = random.Random(seed), Counter()
    with pg.connect(user="ann") as session:
        for _ in range(transactions):
            person = f"md5('{seed} {rng.randrange(3)}')::uuid"
            statements = [rng.choice([
                f"UPDATE issues SET name = '{rng.random()}' WHERE id = {issue}",
                f"INSERT INTO issue_assignees (issue_id, assignee_id) VALUES ({issue}, {person}) ON CONFLICT DO NOTHING",
                f"DELETE FROM issue_assignees WHERE issue_id = {issue} AND assignee_id = {person}",
            ]) for issue in (f"md5('{number}')::uuid" for number in sorted(rng.sample(range(20), 2)))]
            try:
                with session.transaction():
                    for statement in f"SET TRANSACTION ISOLATION LEVEL {isolation}", *statements:
                        session.execute(statement)
                outcomes["committed"] += 1
            except psycopg.errors.SerializationFailure:
                outcomes["serialization failures"] += 1
    return outcomes


@pytest.mark.parametrize("transactions", [25, pytest.param(1000, marks=pytest.mark.long)])
def test_concurrent_writers_leave_no_stale_event_and_do_not_deadlock(pg, ann, transactions, note):
    ann.execute((tracker.DEMO / "tables.sql").read_text(encoding="utf-8"))
    ann.execute("INSERT INTO issues (id, name) SELECT md5(i::text)::uuid, '' FROM generate_series(0, 19) AS i")
    seed = seeds.chosen()
    for rules in "without rules", "with rules":
        for isolation in "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE":
            seed += 8       # the same statements again would change few rows
            with ThreadPoolExecutor(8) as pool:
                outcomes = sum(pool.map(lambda n: change_issues(pg, isolation, seed + n, transactions), range(8)), Counter())
            assert pg.value(tracker.STALE_ISSUES) == 0 and pg.value("SELECT count(*) FROM outbox.sql_edition_stage") == 0
            assert outcomes["committed"] > (8 * transactions - 1 if isolation == "READ COMMITTED" else transactions)
            note(f"{isolation}, {rules}: {dict(outcomes)}")
        ann.execute((tracker.DEMO / "plane.sql").read_text(encoding="utf-8"))
    assert pg.value("SELECT count(DISTINCT entity_id) FROM outbox.event") == 20
