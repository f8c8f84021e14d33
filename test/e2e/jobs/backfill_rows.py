"""A backfill sends each row that an insert would publish, once, and no other."""

import pytest

from harness import jobs, roles
from harness.receiver import create_webhook

ROWS = 100      # several chunks
CASELESS = "CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)"
CASES = "SELECT translate(i::bit(7)::text, '01', 'aA') AS v, i FROM generate_series(1, 100) AS i"
KEYS = {
    "outbox_keys": "CREATE TABLE outbox_keys (k text PRIMARY KEY, n int)",
    "collated": f"""{CASELESS}; CREATE TABLE collated (k text COLLATE caseless NOT NULL, n int);
                    CREATE UNIQUE INDEX ON collated (k COLLATE "C")""",
    "patterned": """CREATE TABLE patterned (k varchar(9) COLLATE "und-x-icu" NOT NULL, n int);
                    CREATE UNIQUE INDEX ON patterned (k varchar_pattern_ops)""",
    "as_text": """CREATE SCHEMA far; CREATE EXTENSION citext SCHEMA far; CREATE TABLE as_text (k far.citext NOT NULL, n int);
                  CREATE UNIQUE INDEX ON as_text (k text_ops)""",
    "mixed": """CREATE TYPE e AS ENUM ('it''s, here');
                CREATE TABLE mixed (k far.citext, n int, e e DEFAULT 'it''s, here', c char(3) DEFAULT 'ab',
                    PRIMARY KEY (e, c, k, n))""",
}


@pytest.fixture
def pg(with_roles):
    return with_roles


def test_keys_are_compared_as_their_index_does(pg):
    for table, definition in KEYS.items():
        pg.execute(f"{definition}; INSERT INTO {table} {CASES}")
        roles.track(pg, "postgres", table)
        assert sorted(row["n"] for row in roles.backfill(pg, "postgres", table)) == [*range(1, ROWS + 1)], table


def test_manual_triggers_keep_their_when_clauses(pg):
    pg.execute("""
        CREATE TABLE t (id int PRIMARY KEY, kind text, updated_at timestamptz DEFAULT '2100-01-01');
        INSERT INTO t VALUES (1, 'open'), (2, 'private'), (3, 'paid'), (4, NULL);
        CREATE TRIGGER a AFTER UPDATE ON t FOR EACH ROW WHEN (old.kind <> new.kind) EXECUTE FUNCTION outbox.capture('{}');
        CREATE TRIGGER b AFTER INSERT ON t FOR EACH ROW WHEN (new.kind = 'open')
            EXECUTE FUNCTION outbox.capture('{"columns": "id"}');
        CREATE TRIGGER c AFTER INSERT ON t FOR EACH ROW WHEN (new.kind = 'paid')
            EXECUTE FUNCTION outbox.capture('{"columns": "kind"}')""")
    assert roles.backfill(pg, "postgres", "t") == [{"id": 1}, {"kind": "paid"}]
    assert pg.execute("SELECT kind FROM t, outbox.preview('t', 'insert', NULL, to_jsonb(t)) ORDER BY id") == [("open",), ("paid",)]
    assert pg.execute("SELECT entity_id FROM outbox.reconcile('t', '2000-01-01')") == [("1",)]
    pg.execute("DROP TRIGGER b ON t; DROP TRIGGER c ON t")
    assert roles.warnings(pg, "postgres", """SELECT outbox.backfill('t', '{"relay": "sink"}')""") == [
        'backfill ignores the WHEN clause of trigger "a"']


@pytest.mark.parametrize("rule", [{}, {"variant": "'thing'"}], ids=["plain", "variant"])
def test_only_the_rows_of_the_webhooks_tenant_are_written(pg, receiver, rule):
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY, workspace_id int);
                  INSERT INTO t SELECT i, mod(i, 5000) FROM generate_series(1, 50000) AS i""")
    roles.track(pg, "postgres", "t", **rule)
    create_webhook(pg, receiver, "acme", workspace_id="7")
    job = jobs.backfill(pg, "t", webhook="acme", max_rate=100)
    jobs.wait(pg, job, timeout=60)
    assert (len(receiver.wait(10)), jobs.show(pg, job, "emitted"), len(roles.data(pg))) == (10, 10, 10)
