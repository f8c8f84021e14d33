"""outbox.backfill() in the SQL edition: its events, its order among writers, its locks and its refusals."""

import json
import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import roles, sql_edition
from harness.pages import blocks, section
from harness.receiver import create_webhook
from harness.sql_edition import call, take, warnings_of
from harness.waiting import wait_until

TABLE = """CREATE TABLE customers (id int PRIMARY KEY, n int DEFAULT 0); INSERT INTO customers SELECT generate_series(1, {});
           SELECT outbox.track('customers')"""
EVENTS = """SELECT payload::jsonb, event_type, entity_type, entity_id, ordering_key, workspace_id, project_id, initiator_id,
                   initiator_type, schema_version, headers ? 'outbox-backfill' FROM outbox.event ORDER BY id"""
# Each table, its rows and its rule.
SHAPES = {
    "plain": ("(id uuid PRIMARY KEY, secret text, big bigint, deleted_at timestamptz, initiator_id int, workspace_id text)",
              "md5(n::text)::uuid, 's', n, ('{NULL, 2024-01-01, infinity}'::timestamptz[])[n % 3 + 1], n, 'w'",
              {"exclude": "secret", "numbers": "string", "prefix": "it's", "verbs": {"insert": None}, "schema_version": 2,
               "initiator_id_setting": "app.actor", "initiator_type_setting": "app.actor"}),
    '"Parts"': ("""("New Row" text, data char(3), at timestamptz, payload pair, PRIMARY KEY (at, "New Row", data))
                   PARTITION BY HASH (data); CREATE TABLE part0 PARTITION OF "Parts" FOR VALUES WITH (MODULUS 2, REMAINDER 0);
                   CREATE TABLE part1 PARTITION OF "Parts" FOR VALUES WITH (MODULUS 2, REMAINDER 1)""",
                r"""'a''\,%s' || n % 2, 'x' || n, '2024-01-01 00:00:00.5+00', (n, 'low')::pair""", {"ordering_key": "data"}),
    "mails": ("(address citext NOT NULL UNIQUE, mood mood)", "translate(n::text, '1234567', 'aBcDeFg'), 'low'", {}),
    "moods": ("(mood mood, n int, PRIMARY KEY (mood, n))", "('{low, high}'::mood[])[n % 2 + 1], n", {}),
}


def loop(table="customers", max_rows=1000):
    """The manual's."""
    ((_, sql),) = blocks(section("how-to/backfill.md", "## On a managed database"))
    return sql.replace("customers", table).replace("1000", str(max_rows))


def chunk(session, max_rows):
    return session.execute(call("backfill", "customers", {"max_rows": max_rows})).fetchone()[0]


@pytest.fixture
def pg(make_server):
    return sql_edition.install(sql_edition.stock_server(make_server))


@pytest.fixture
def ann(pg):
    with pg.connect(user="ann") as session:
        yield session


def test_one_call_and_the_loop_give_the_extension_s_events(pg, ann, brokerless, receiver):
    tables = "CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('low', 'high'); CREATE TYPE pair AS (n int, mood mood);" + "".join(
        f"CREATE TABLE {name} {columns}; INSERT INTO {name} SELECT {row} FROM generate_series(1, 7) AS n;"
        f"{call('track', name, rule)};"
        for name, (columns, row, rule) in SHAPES.items()) + "ALTER TABLE plain RENAME secret TO b; ALTER TABLE plain ADD later int"
    brokerless.execute(tables)
    create_webhook(brokerless, receiver, "copy", critical=True)
    for done, name in enumerate(SHAPES, 1):
        brokerless.execute(call("backfill", name, {"webhook": "copy"}))
        wait_until(lambda: brokerless.value("SELECT count(*) FROM outbox.jobs WHERE state = 'done'") == done)
    expected = brokerless.execute(EVENTS)
    assert len(expected) == 25

    ann.execute(f"{tables}; SET app.actor = 'caller'; SET TimeZone = 'Asia/Kolkata'; SET DateStyle = 'SQL'")
    for backfill in lambda name: call("backfill", name, {}), lambda name: loop(name, 2):
        for name in SHAPES:
            ann.execute(backfill(name))
        assert pg.execute(EVENTS) == expected
        take(ann)


def write_until(pg, stop, seed, rows):
    """Each transaction holds its row for a moment, so that the backfill meets it."""
    rng = random.Random(seed)
    with pg.connect(user="ann") as session:
        while not stop.is_set():
            one, other = rng.randint(1, rows), rng.randint(-rows, 2 * rows)
            change = rng.choice([f"UPDATE customers SET n = n + 1 WHERE id = {one}", f"DELETE FROM customers WHERE id = {one}",
                                 f"UPDATE customers SET id = {other} WHERE id = {one}", f"INSERT INTO customers VALUES ({one})"])
            try:
                session.execute(f"{change}; SELECT pg_sleep(0.002)")
            except psycopg.errors.UniqueViolation:
                pass


@pytest.mark.core("short")
@pytest.mark.parametrize("rows", [pytest.param(3000, id="short"), pytest.param(100_000, id="large", marks=pytest.mark.long)])
def test_a_copy_from_the_pulled_events_equals_a_table_that_was_backfilled_beside_writers(pg, ann, brokerless, rows):
    ann.execute(TABLE.format(rows))
    brokerless.execute(sql_edition.DESTINATION)
    sql_edition.pull(brokerless, pg)
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write_until, pg, stop, seed, rows) for seed in range(3)]
        try:
            wait_until(lambda: brokerless.value("SELECT count(*) FROM outbox.event"))
            ann.execute(loop(max_rows=200))
        finally:
            stop.set()
        for writer in writers:
            writer.result()
    ann.execute("SELECT outbox.emit('end', '{}')")
    wait_until(lambda: brokerless.value("SELECT count(*) FROM outbox.event WHERE event_type = 'end'"))

    copy, seen = {}, Counter()
    for kind, payload, headers in brokerless.execute("""
            SELECT split_part(event_type, '.', 2), payload, headers - 'outbox-original-xid' - 'outbox-pulled' FROM outbox.event
             WHERE event_type LIKE 'customers.%' ORDER BY id"""):
        assert headers == ({"outbox-backfill": 0} if kind == "snapshot" else {})
        row, previous = payload["data"], payload["previous_attributes"]
        copy.pop(previous.get("id", row["id"]), None)
        if kind != "deleted":
            copy[row["id"]] = row["n"]
        seen["moved" if "id" in previous else kind] += 1
    print(f"{len(copy)} rows from {json.dumps(seen)}")
    assert copy == dict(pg.execute("SELECT id, n FROM customers"))


def test_it_waits_for_a_writer_without_holding_another_row_and_resumes_in_another_session(pg, ann):
    ann.execute(TABLE.format(40))
    with ThreadPoolExecutor() as pool, pg.connect(user="ann") as writer:
        writer.execute("BEGIN; UPDATE customers SET n = 1 WHERE id = 20")
        backfill = pool.submit(ann.execute, loop())
        wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 19
                   and pg.value("SELECT count(*) FROM pg_locks WHERE NOT granted"))
        writer.execute("SELECT FROM customers FOR UPDATE NOWAIT; ALTER TABLE customers ADD later int")
        pg.execute(f"SELECT pg_cancel_backend({ann.info.backend_pid})")
        with pytest.raises(psycopg.errors.QueryCanceled):
            backfill.result()
        writer.execute("UPDATE customers SET n = 2 WHERE id = 20; DELETE FROM customers WHERE id = 21; COMMIT")
        writer.execute("UPDATE outbox.sql_edition_backfill SET advanced_at = now() - interval '1 hour'")
        warnings = warnings_of(writer)
        writer.execute(loop())
    assert warnings == ["continuing an interrupted backfill of table public.customers"]
    snapshots = pg.execute("SELECT payload -> 'data' FROM outbox.event WHERE event_type = 'customers.snapshot' ORDER BY id")
    assert [(row["id"], row["n"]) for row, in snapshots] == [(n, 2 * (n == 20)) for n in range(1, 41) if n != 21]


def test_it_starts_again_after_its_end_or_with_a_new_key(ann):
    ann.execute(TABLE.format(11))
    assert [chunk(ann, 9) for _ in range(4)] == [9, 2, 0, 9]
    ann.execute("ALTER TABLE customers ALTER id TYPE text")
    assert [chunk(ann, 9) for _ in range(3)] == [9, 2, 0]


def test_what_it_cannot_do_completely_and_safely_is_refused(pg, ann):
    roles.run(pg, "bob", """CREATE TABLE theirs (id int PRIMARY KEY); GRANT ALL ON theirs TO ann; CREATE TYPE pair AS (n int);
                            CREATE TYPE level AS ENUM ('low'); CREATE FUNCTION as_text(level) RETURNS text RETURN 'cast';
                            CREATE CAST (level AS text) WITH FUNCTION as_text AS IMPLICIT""")
    ann.execute(f"""{TABLE.format(10_001)}; CREATE TABLE untracked (id int PRIMARY KEY); CREATE TABLE keyless (id int);
        CREATE TABLE pairs (id pair PRIMARY KEY); CREATE TABLE levels (id level PRIMARY KEY); INSERT INTO levels VALUES ('low');
        CREATE TABLE forced (id int PRIMARY KEY); ALTER TABLE forced ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        SELECT outbox.track(name, '{{"entity_id": "id"}}')
          FROM unnest('{{theirs, keyless, pairs, levels, forced}}'::regclass[]) AS name""")
    refusals = {
        call("backfill", "customers", {}): "(?s)more than 10000 rows.*HINT.*COMMIT",
        loop().replace("COMMIT;", ""): "(?s)same transaction.*HINT.*COMMIT",
        call("backfill", "untracked", {}): "is not tracked", call("backfill", "keyless", {}): "without a primary key",
        call("backfill", "pairs", {}): "types of its key", call("backfill", "levels", {}): "operator is not unique",
        call("backfill", "theirs", {}): "belongs to another role", call("backfill", "forced", {}): "row-level security",
        call("backfill", "customers", {"max_row": 1}): "unknown option", "SELECT outbox.backfill(NULL)": "must not be null",
        **{call("backfill", "customers", {"max_rows": bad}): "from 1 to 10000" for bad in (0, 1.5, 10_001, None)},
        call("backfill", "customers", {"max_rate": 1}): 'does not support the option "max_rate".*\nHINT'}
    for sql, problem in refusals.items():
        with pytest.raises(psycopg.Error, match=problem):
            ann.execute(sql)
    ann.execute("SET outbox.on_unsupported = warn")
    for options in {}, {"max_rate": 1, "max_rows": 1}:
        assert ann.execute(call("backfill", "customers", options)).fetchone() == (None,)
    assert take(ann) == []
