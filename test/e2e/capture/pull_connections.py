"""How a pull uses its source: through a pooler, with several hosts, and at what cost while it is idle."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

from harness import handlers, processes, roles, sources
from harness.certificates import Authority
from harness.pgbouncer import pgbouncer
from harness.sources import PASSWORD, PLANE, adopt, as_owner, import_tables, insert, prepare, problems, wait_drained, wait_pull
from harness.waiting import wait_until

PULLER_SESSIONS = "FROM pg_stat_activity WHERE usename = 'plane'"


@pytest.fixture
def source(make_server):
    return sources.open_source(make_server(shared_preload_libraries=""))


@pytest.fixture
def pg(brokerless):
    return brokerless


def test_a_transaction_pooler_passes_nothing_on_to_the_application(pg, source, make_server, note):
    writers, keys, per_key = 4, 25, 100
    # The application relies on its search path, and on a transaction's commit being durable.
    settings = "SELECT name, setting FROM pg_settings WHERE source = 'session' AND name <> 'application_name'"

    def write(writer):
        with psycopg.connect(pooled, autocommit=True, prepare_threshold=None) as session:
            for n in range(1, per_key + 1):
                session.execute("INSERT INTO outbox (event_type, entity_type, entity_id, payload)"
                                " SELECT 't', 'thing', md5((%s + key)::text)::uuid, jsonb_build_object('n', %s::int)"
                                " FROM generate_series(1, %s::int) AS key", (writer * keys, n, keys))
                assert session.execute(settings).fetchall() == []
                time.sleep(0.01)

    as_owner(source, PLANE)
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    standby = make_server().start().install()
    with pgbouncer(source, "plane", pool_size=3, password=PASSWORD) as port, ThreadPoolExecutor(writers) as pool:
        pooled = f"host=127.0.0.1 port={port} dbname=postgres user=plane password={PASSWORD}"
        for server, state in (pg, "idle"), (standby, "waiting for lease"):
            import_tables(server, source.port, pooler=port)
            adopt(server)
            wait_pull(server, f"state = '{state}'")
        list(pool.map(write, range(writers)))
        handlers.assert_exact(pg, writers * keys * per_key)
        wait_pull(pg, "(pulled, duplicates, errors) = (10000, 0, 0)")
        wait_pull(standby, "(pulled, errors) = (0, 0)")
        for server in standby, pg:
            server.execute("SELECT outbox.untrack('remote.outbox')")
        wait_until(lambda: source.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == 0, 5)
    note(f"{handlers.calls(pg)} events once, {handlers.out_of_order(pg)} out of order, {writers * per_key} writes succeeded,"
         " 0 settings leaked")


def test_the_lease_holds_back_neither_vacuum_nor_migrations(pg, source):
    prepare(pg, source)
    source.execute("ALTER ROLE plane SET idle_in_transaction_session_timeout = '300ms';"
                   " ALTER ROLE plane SET default_transaction_isolation = 'serializable'")
    adopt(pg)
    holder = f"{PULLER_SESSIONS} AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')"
    (pid, *horizons), = wait_until(lambda: source.execute(
        f"SELECT pid, backend_xid, backend_xmin {holder} AND state_change < now() - interval '400 ms'"))
    assert horizons == [None, None]
    source.execute("CREATE INDEX CONCURRENTLY ON outbox (created_at)")
    source.execute("ALTER TABLE outbox ADD later int")
    source.execute("SELECT pg_terminate_backend(%s)", (pid,))
    wait_until(lambda: source.execute(f"SELECT 1 {holder} AND pid <> {pid}"))


@pytest.fixture
def silent_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


def use_ports(pg, *ports):
    pg.execute(f"ALTER SERVER source OPTIONS (SET host '{','.join(['127.0.0.1'] * len(ports))}',"
               f" SET port '{','.join(map(str, ports))}', ADD connect_timeout '2')")


def test_a_silent_host_is_skipped_after_its_connect_timeout(pg, source, silent_port):
    prepare(pg, source)
    use_ports(pg, processes.free_port(), silent_port, source.port)
    adopt(pg)
    insert(source, 1)
    wait_pull(pg, "(pulled, errors) = (1, 0)")


@pytest.mark.parametrize("first, cause", [("closed", "Connection refused"), ("silent", "timeout expired")])
def test_the_error_of_each_host_is_shown(pg, source, silent_port, first, cause):
    prepare(pg, source)
    port = silent_port if first == "silent" else processes.free_port()
    use_ports(pg, port, source.port)
    source.execute("ALTER ROLE plane NOLOGIN")
    with pytest.raises(psycopg.Error, match=f"port {port} failed: {cause}; .* port {source.port} failed: .*not permitted"):
        adopt(pg)


def test_an_idle_pull_lets_its_source_sleep(pg, source):
    prepare(pg, source)
    adopt(pg, max_poll_delay="6s")
    wait_pull(pg, "state = 'idle'")
    wait_until(lambda: source.value(f"SELECT count(*) {PULLER_SESSIONS}") == 0, 60, "the puller has disconnected")
    time.sleep(2)
    assert problems(pg, "1 s") == {}
    insert(source, 1)
    wait_drained(source, 10)
    insert(source, 1, first=2)
    wait_pull(pg, "(pulled, errors) = (2, 0)", 3)


def test_a_call_that_omits_earlier_options_warns(pg, source):
    prepare(pg, source)
    adopt(pg, keep_rows=False, columns={"ordering_key": "project_id"})
    sleep = """SELECT outbox.adopt('remote.outbox', '{"max_poll_delay": "30 min"}')"""
    assert roles.warnings(pg, "puller", sleep) == [
        'field "ordering_key" no longer uses column "project_id"', 'option "keep_rows" is reset to its default']
    assert roles.warnings(pg, "puller", sleep) == []


def test_the_poll_delay_is_checked(pg, source):
    prepare(pg, source)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="max_poll_delay"):
        adopt(pg, max_poll_delay="2 days")
    pg.execute("CREATE TABLE own (type text, payload json)")
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="only to a foreign table"):
        pg.execute("""SELECT outbox.adopt('own', '{"max_poll_delay": "1s"}')""")


@pytest.mark.parametrize("rows", [600_000, pytest.param(2_000_000, marks=pytest.mark.long)])
def test_polls_slow_down_while_an_old_snapshot_makes_them_expensive(pg, source, note, rows):
    def usage():
        cpu = sum(processes.cpu_seconds(pid) for pid, in source.execute(f"SELECT pid {PULLER_SESSIONS}"))
        return cpu, source.log_text().count("AS source WHERE")

    source.execute("ALTER ROLE plane SET log_statement = 'all'")
    prepare(pg, source, "CREATE TABLE outbox (id serial PRIMARY KEY, type text DEFAULT 't', payload json DEFAULT '1')")
    with source.connect(autocommit=False) as old, source.connect(autocommit=False) as late:
        old.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT")
        late.execute("INSERT INTO outbox DEFAULT VALUES")
        source.execute(f"INSERT INTO outbox (type) SELECT 't' FROM generate_series(1, {rows}); DELETE FROM outbox")
        adopt(pg, keep_rows=False)
        wait_pull(pg, "state = 'idle' AND since < now() - interval '3 s'")
        seconds, before = rows / 100_000, usage()
        time.sleep(seconds)
        share, polls = ((after - earlier) / seconds for after, earlier in zip(usage(), before))
        late.commit()
        wait_pull(pg, "(pulled, errors) = (1, 0)")
    note(f"{polls:.1f} polls/s and {share:.1%} of a core with {rows} deleted rows")
    assert polls < 2


def test_a_reply_that_ends_in_a_large_tls_record_is_read_to_its_end(pg, source):
    """Only a libpq before 15.19 leaves a part of the record in OpenSSL."""
    pg.environment["HOME"] = str(pg.directory)      # libpq looks there for a client certificate
    pg.restart()
    as_owner(source, PLANE)
    certificate = Authority(pg.directory / "ca").issue("proxy")
    with closing(sources.TlsWire(source.port, certificate)) as proxy:
        import_tables(pg, source.port, pooler=proxy.port)
        adopt(pg)
        for events in (11, 7, 3):
            source.execute("INSERT INTO outbox (event_type, payload) SELECT 't', to_jsonb(repeat('x', 4000))"
                           " FROM generate_series(1, %s)",
                           (events,))
            wait_drained(source, 20)
        wait_pull(pg, "(pulled, errors) = (21, 0)")
