"""Tools that rewrite, reindex, empty or dump every table of a database, and tools that add partitions."""

import psycopg
import pytest

from harness import steady
from harness.steady import SteadyWriters
from harness.waiting import wait_blocked, wait_until


def pg_repack(pg):
    if not pg.offers("pg_repack"):
        pytest.skip("this server lacks pg_repack")
    pg.execute("CREATE EXTENSION pg_repack")
    pg.run_client("pg_repack")


def repack_concurrently(pg):
    if pg.version_number() < 190000:
        pytest.skip("needs PostgreSQL 19")
    pg.execute("ALTER TABLE outbox.event_0 REPLICA IDENTITY USING INDEX event_0_id")
    for table, in pg.execute("""SELECT oid::regclass::text FROM pg_class
                                 WHERE relnamespace::regnamespace::text IN ('public', 'outbox') AND relkind = 'r'
                                   AND relpersistence = 'p' AND pg_get_replica_identity_index(oid) IS NOT NULL"""):
        pg.execute(f"REPACK (CONCURRENTLY) {table}")


def vacuum_full(pg):
    pg.run_client("vacuumdb", "--full")


def cluster(pg):
    pg.psql("-c", "ALTER TABLE steady CLUSTER ON steady_pkey", "-c", "ALTER TABLE outbox.event_0 CLUSTER ON event_0_id")
    pg.run_client("clusterdb")


def reindex_concurrently(pg):
    pg.run_client("reindexdb", "--concurrently")


@pytest.mark.parametrize("relay", ["running", pytest.param("paused", marks=pytest.mark.long)])
@pytest.mark.parametrize("maintain", [pg_repack, repack_concurrently, vacuum_full, cluster, reindex_concurrently])
def test_maintenance_of_the_whole_database_under_load_loses_no_event(stage, note, maintain, relay):
    pg = stage.pg
    files = "SELECT pg_relation_filenode(i) FROM unnest('{steady_pkey, outbox.event_0_id}'::regclass[]) AS i"
    with pg.connect() as session:
        steady.prepare(session)
    stage.wait_settled()
    if relay == "paused":
        stage.pause()
    before = pg.execute(files)
    writers = SteadyWriters(pg, rate=400, threads=3)
    try:
        wait_until(lambda: writers.commits > 20, what="the writers write")
        maintain(pg)
        done = writers.commits
        wait_until(lambda: writers.commits > done + 20, what="the writers continue")
    finally:
        writers.stop()
    pg.execute("SELECT outbox.resume_destination('relay', 'default')")
    report, changes = stage.report(), pg.value("SELECT sum(version)::int FROM steady")
    note(f"{changes} row changes; {report}")
    assert report.nothing_wrong() and report.committed == changes
    assert not writers.failures
    assert set(before).isdisjoint(pg.execute(files)), "both tables were processed"


@pytest.mark.server(outbox_relay__poll_interval_min="1min", outbox_relay__poll_interval_max="1min")
def test_a_lane_that_waits_for_a_rewrite_of_the_log_misses_no_event(stage):
    stage.write(1)
    stage.wait_settled()
    lane = stage.lane_pid()
    with stage.pg.connect(autocommit=False) as rewriting:
        with stage.pg.frozen(lane):
            stage.write(10)
            rewriting.execute("ALTER TABLE outbox.event_0 SET UNLOGGED; ALTER TABLE outbox.event_0 SET LOGGED")
        wait_blocked(stage.pg, lane)
    report = stage.report(timeout=30)
    assert report.exact() and report.committed == 11, report


def test_a_trigger_on_our_tables_sees_events_and_failures(make_server):
    pg = make_server().start()
    pg.execute("""
        CREATE EXTENSION outbox_relay;
        CREATE TABLE seen (name text, id bigint);
        CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO public.seen VALUES (TG_TABLE_NAME, NEW.id); RETURN NULL; END';
        CREATE TRIGGER see AFTER INSERT ON outbox.event FOR EACH ROW EXECUTE FUNCTION see();
        CREATE TRIGGER see AFTER INSERT ON outbox.capture_failure FOR EACH ROW EXECUTE FUNCTION see();
        CREATE TABLE t (id int PRIMARY KEY);
        SELECT outbox.track('t', '{"serialize": "commit", "on_failure": "record", "enrich": {"q": "1 / $1.id"}}');
        INSERT INTO t VALUES (0), (1)""")
    assert pg.execute("SELECT name FROM seen ORDER BY id") == [("capture_failure",), ("event_0",)]


def all_tables(pg):
    return [name for (name,) in pg.execute("SELECT relid::regclass::text FROM pg_stat_user_tables")]


@pytest.mark.parametrize("triggers_off", ["SET session_replication_role = replica", "ALTER TABLE {} DISABLE TRIGGER ALL"])
@pytest.mark.core("SET session_replication_role = replica")
def test_truncating_every_table_is_refused_with_triggers_off(stage, triggers_off):
    stage.write(10)
    stage.wait_settled()
    tables = all_tables(stage.pg)
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="Exclude schema outbox"):
        stage.pg.execute(";".join([*map(triggers_off.format, tables), f"TRUNCATE {', '.join(tables)} CASCADE"]))
    stage.write(10)
    report = stage.report()
    assert report.exact() and report.committed == 20, report


@pytest.mark.server(outbox_relay__retention="1min")
def test_capture_and_delivery_recover_after_every_row_was_deleted(stage):
    stage.write(10)
    stage.wait_settled()
    stage.read()
    stage.received.clear()
    tables = all_tables(stage.pg)
    steps = ("ALTER TABLE {} DISABLE TRIGGER ALL", "DELETE FROM {}", "ALTER TABLE {} ENABLE TRIGGER ALL")
    stage.pg.execute(";".join(step.format(table) for step in steps for table in tables))
    stage.write(10)
    report = stage.report()
    assert report.nothing_wrong() and report.committed == 10, report
    wait_until(lambda: stage.pg.execute("SELECT count(*), sum(writing::int) FROM outbox.slice") == [(8, 1)],
               what="the ring is whole")
    stage.wait_settled()


@pytest.fixture
def pg(make_server):
    """A database whose owner, app, has no privilege on the extension."""
    server = make_server().start()
    server.execute("""
        CREATE EXTENSION outbox_relay;
        CREATE ROLE app LOGIN;
        ALTER DATABASE postgres OWNER TO app;
        CREATE TABLE reading (id bigint PRIMARY KEY) PARTITION BY RANGE (id);
        ALTER TABLE reading OWNER TO app;
        SELECT outbox.track('reading')""")
    return server


def test_the_owner_creates_and_attaches_partitions_but_no_capture_trigger(pg):
    with pg.connect(user="app") as app:
        app.execute("""CREATE TABLE low PARTITION OF reading FOR VALUES FROM (0) TO (10);
                       CREATE TABLE high (LIKE reading);
                       ALTER TABLE reading ATTACH PARTITION high FOR VALUES FROM (10) TO (20);
                       INSERT INTO reading VALUES (1), (11)""")
        pg.execute("GRANT USAGE ON SCHEMA outbox TO app")
        trigger = "CREATE TRIGGER own AFTER INSERT ON low FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}')"
        for statement in (trigger, f"CREATE SCHEMA s CREATE TABLE low (id int PRIMARY KEY) {trigger}"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege, match="function outbox.capture"):
                app.execute(statement)
        pg.execute("GRANT EXECUTE ON FUNCTION outbox.capture TO app")
        app.execute(trigger)
    assert pg.execute("SELECT entity_id FROM outbox.event ORDER BY id") == [("1",), ("11",)]


def test_pg_partman_adds_captured_partitions_as_the_owner(pg):
    if not pg.offers("pg_partman"):
        pytest.skip("this server lacks pg_partman")
    pg.execute("CREATE SCHEMA partman AUTHORIZATION app; CREATE EXTENSION pg_partman SCHEMA partman;"
               " GRANT ALL ON ALL TABLES IN SCHEMA partman TO app")
    kind = pg.value("SELECT CASE WHEN extversion < '5' THEN 'native' ELSE 'range' END"
                    " FROM pg_extension WHERE extname = 'pg_partman'")
    with pg.connect(user="app") as app:
        app.execute("SELECT partman.create_parent('public.reading', 'id', p_type => %s, p_interval => '10')", (kind,))
        app.execute("INSERT INTO reading VALUES (45)")
        app.execute("SELECT partman.run_maintenance()")
        assert app.execute("INSERT INTO reading VALUES (75) RETURNING tableoid::regclass::text").fetchone() == ("reading_p70",)
    assert pg.execute("SELECT entity_id FROM outbox.event ORDER BY id") == [("45",), ("75",)]


def test_the_owner_dumps_the_schema(pg):
    dump = pg.run_client("pg_dump", "--schema-only", user="app")
    assert "CREATE EXTENSION IF NOT EXISTS outbox_relay" in dump and 'CREATE TRIGGER "!outbox_capture"' in dump


@pytest.mark.parametrize("first", ["SELECT", "SELECT outbox.drop_relay('b')"])
def test_a_new_relay_never_gets_the_id_of_a_restored_one(pg, first):
    pg.execute("SELECT outbox.create_relay('a'), outbox.create_relay('b')")
    pg.execute("CREATE DATABASE copy")
    dump = str(pg.directory / "dump.sql")
    pg.run_client("pg_dump", "-f", dump)
    pg.psql("-f", dump, "-c", first, "-c", "SELECT outbox.create_relay('c')", dbname="copy")
    assert pg.value("SELECT relay_id FROM outbox.relay WHERE name = 'c'", dbname="copy") == 4
