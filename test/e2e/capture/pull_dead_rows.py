"""While an old snapshot keeps dead rows at the source, a pull skips them, and still misses no row."""

import re

import pytest

from harness import sources
from harness.sources import adopt, payloads, prepare, wait_pull
from harness.waiting import wait_until

DEAD_ROWS = 300_000
INSERT = "INSERT INTO outbox (payload) VALUES (%s)"


@pytest.fixture
def pg(brokerless):
    return brokerless


@pytest.fixture
def source(pg, make_server):
    server = sources.open_source(make_server(shared_preload_libraries=""))
    server.execute("ALTER ROLE plane SET log_statement = 'all'")
    prepare(pg, server, "CREATE TABLE outbox (id bigserial PRIMARY KEY, type text DEFAULT 't', payload json)")
    with server.connect(autocommit=False) as old:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        server.execute(f"INSERT INTO outbox (type) SELECT 't' FROM generate_series(1, {DEAD_ROWS}); DELETE FROM outbox")
        yield server


def starts(source):
    """Of the searches so far that had one."""
    return [int(start) for start in re.findall(r"AND source\.id >= (\d+)", source.log_text())]


def wait_start(source, number):
    wait_until(lambda: starts(source)[-1:] == [number], 60, f"searches start at {number}")


@pytest.mark.parametrize("may_read_sequence", [True, False])
def test_searches_start_after_the_dead_rows(pg, source, may_read_sequence):
    if not may_read_sequence:
        source.execute("ALTER TABLE outbox OWNER TO postgres; GRANT SELECT, DELETE ON outbox TO plane")
    adopt(pg, keep_rows=False)
    for count in 1, 2:
        source.execute(INSERT, (str(count),))
        wait_start(source, DEAD_ROWS + count + 1)
    assert payloads(pg) == ["1", "2"]


@pytest.mark.parametrize("is_prepared", [False, True])
def test_the_start_does_not_pass_a_number_whose_transaction_is_open(pg, source, is_prepared):
    adopt(pg, keep_rows=False)
    wait_start(source, DEAD_ROWS + 1)
    with source.connect() as late:
        late.execute("BEGIN; INSERT INTO outbox (payload) VALUES ('2')")
        source.execute(INSERT, ("1",))
        for action in "PREPARE TRANSACTION 'late'" if is_prepared else "SELECT", "SELECT":
            looks = source.log_text().count("FROM pg_locks")
            wait_until(lambda: source.log_text().count("FROM pg_locks") >= looks + 2)
            late.execute(action)
        assert max(starts(source)) == DEAD_ROWS + 1
        late.execute("COMMIT PREPARED 'late'" if is_prepared else "COMMIT")
    source.execute(INSERT, ("3",))
    wait_start(source, DEAD_ROWS + 4)
    assert payloads(pg) == ["1", "2", "3"]


def test_a_number_from_an_earlier_transaction_keeps_its_place(pg, source):
    adopt(pg, keep_rows=False)
    number = source.value("SELECT nextval('outbox_id_seq')")
    wait_start(source, number + 1)
    source.execute("INSERT INTO outbox (id, payload) VALUES (%s, '1'), (DEFAULT, '2')", (number,))
    wait_pull(pg, "pulled = 2", 120)
    assert payloads(pg) == ["1", "2"]


def test_a_restarted_sequence_ends_the_skipping_before_any_new_row_is_pulled(pg, source):
    adopt(pg, keep_rows=False)
    wait_start(source, DEAD_ROWS + 1)
    source.execute(f"TRUNCATE outbox RESTART IDENTITY; INSERT INTO outbox (payload) VALUES ('1');"
                   f" SELECT setval('outbox_id_seq', {DEAD_ROWS}); INSERT INTO outbox (payload) VALUES ('2')")
    wait_pull(pg, "pulled = 2", 120)
    assert payloads(pg) == ["1", "2"]


def test_a_row_before_the_start_is_found_by_a_full_search(pg, source):
    adopt(pg, keep_rows=False)
    wait_start(source, DEAD_ROWS + 1)
    source.execute("INSERT INTO outbox (id, payload) VALUES (7, '1')")
    wait_pull(pg, "(pulled, errors) = (1, 0)", 120)


@pytest.mark.parametrize("table, options", [
    ("(id bigserial PRIMARY KEY, type text, payload json)", {"keep_rows": False}),
    ("(tenant int DEFAULT 1, id bigserial, type text, payload json, sent_at timestamptz, PRIMARY KEY (tenant, id))", {})],
    ids=["deleted", "marked"])
def test_settling_looks_up_each_row_although_the_statistics_show_an_empty_table(pg, make_server, table, options):
    source = sources.open_source(make_server(shared_preload_libraries="", autovacuum="off"))
    prepare(pg, source, f"""CREATE TABLE outbox {table} WITH (vacuum_truncate = off);
                            INSERT INTO outbox (type) SELECT 't' FROM generate_series(1, 3000); DELETE FROM outbox""")
    source.execute("VACUUM ANALYZE outbox")
    source.execute("""ALTER ROLE plane SET session_preload_libraries = auto_explain;
                      ALTER ROLE plane SET auto_explain.log_min_duration = 0;
                      INSERT INTO outbox (type) SELECT 't' FROM generate_series(1, 1000)""")
    adopt(pg, **options)
    wait_pull(pg, "pulled = 1000 AND state = 'idle'")
    plans = re.findall(r"(?:Delete|Update) on outbox source.*\n((?:\t.*\n)+)", source.log_text())
    assert plans and all("Index Cond" in plan and "Join Filter" not in plan for plan in plans), plans[-1]
