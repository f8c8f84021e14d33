"""Events are archived before their slice is truncated: in a table, on another server, by a command."""

import json
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import processes
from harness.waiting import wait_until

pytestmark = pytest.mark.server(outbox_relay__retention="2s")

EMIT = "SELECT outbox.emit('t', jsonb_build_object('n', n, 'text', E'two\\nlines'), 'e', n::text) FROM generate_series(1, %s) AS n"


def write(stage, events=3000):
    """Commits so many events; returns their ids in order."""
    with stage.pg.connect() as session:
        return [str(event_id) for (event_id,) in session.execute(EMIT, (events,)).fetchall()]


def archive_to(stage, **options):
    stage.pg.execute("SELECT outbox.archive_to(%s)", (json.dumps(options),))


def wait_truncated(stage, timeout=60):
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.event") == 0, timeout, "the log is empty", interval=0.1)


def wait_failing(stage, error):
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.stat_archive WHERE failures > 1 AND error ~ %s", (error,)),
               60, f"the archive fails: {error}", interval=0.1)


def wait_shown(stage, slices, timeout=60, **shown):
    """Until so many rows of outbox.stat_archive are like that."""
    condition = " AND ".join(f"{column} = %s" for column in shown)
    wait_until(lambda: stage.pg.value(f"SELECT count(*) FROM outbox.stat_archive WHERE {condition}", tuple(shown.values())) == slices,
               timeout, f"{slices} slices are shown with {shown}", interval=0.05)


@pytest.fixture
def store(stage, make_server):
    """Another server with a table `event`, which is the foreign table `store_event` here."""
    server = make_server(shared_preload_libraries="").start()
    server.execute("CREATE TABLE event (event_id uuid PRIMARY KEY, event_type text, payload json, created_at timestamptz)")
    stage.pg.execute(f"""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER store FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{server.port}', dbname 'postgres');
        CREATE USER MAPPING FOR postgres SERVER store OPTIONS (user 'postgres');
        CREATE FOREIGN TABLE store_event (event_id uuid, event_type text, payload json, created_at timestamptz)
               SERVER store OPTIONS (table_name 'event')""")
    return server


@pytest.mark.core
def test_events_are_in_a_table_before_they_are_truncated(stage):
    stage.pg.execute("CREATE SCHEMA archive; CREATE TABLE archive.event (LIKE outbox.event, added int DEFAULT 7)")
    archive_to(stage, table="archive.event")
    written = write(stage, 5000)
    wait_truncated(stage)
    rows = stage.pg.execute("SELECT event_id::text, payload ->> 'n', added FROM archive.event ORDER BY id")
    assert rows == [(event_id, str(n), 7) for n, event_id in enumerate(written, 1)]


def test_a_command_reads_an_event_per_line_and_a_failure_costs_nothing_but_repeats(stage):
    directory = stage.pg.directory / "archive"
    directory.mkdir()
    processes.own(directory)
    # Fails half-way as long as there is no file `ready`; a slice's file is named after what is in it.
    archive_to(stage, command=f'cd {directory} && if test -e ready; then cat > "$OUTBOX_DATABASE.$OUTBOX_FIRST_ID";'
                              " else head -c 10000 >> lost; exit 3; fi")
    written = write(stage)
    wait_failing(stage, "does not read on|exit code 3")
    assert stage.pg.value("SELECT count(*) FROM outbox.event") == len(written)
    assert stage.pg.value("SELECT count(*) FROM outbox.slices WHERE kept_by = '{archive}'") == 1
    assert "could not archive slice" in stage.pg.log_text()

    (directory / "ready").touch()
    wait_truncated(stage)
    lines = [json.loads(line) for file in sorted(directory.glob("postgres.*")) for line in file.read_text().splitlines()]
    assert [(line["event_id"], line["payload"]["n"]) for line in lines] == [(id, n) for n, id in enumerate(written, 1)]
    assert lines[0]["payload"]["text"] == "two\nlines"


def test_a_partitioned_table_takes_each_event_where_it_belongs(stage):
    stage.pg.execute("CREATE TABLE kept (LIKE outbox.event) PARTITION BY LIST (event_type);"
                     " CREATE TABLE kept_t PARTITION OF kept FOR VALUES IN ('t')")
    archive_to(stage, table="public.kept")
    written = write(stage)
    wait_truncated(stage)
    assert [event_id for (event_id,) in stage.pg.execute("SELECT event_id::text FROM kept_t ORDER BY id")] == written


def test_a_full_disk_costs_nothing_and_the_archive_goes_on_when_there_is_room(stage):
    directory = stage.pg.directory / "archive"
    directory.mkdir()
    (directory / "disk").symlink_to("/dev/full")
    processes.own(directory)
    archive_to(stage, command=f"cat > {directory}/disk")
    written = write(stage)
    wait_failing(stage, "does not read on|exit code 1")
    assert stage.pg.value("SELECT count(*) FROM outbox.event") == len(written)
    (directory / "disk").unlink()
    wait_truncated(stage)
    assert [json.loads(line)["event_id"] for line in (directory / "disk").read_text().splitlines()] == written


@pytest.mark.server(outbox_relay__archive_timeout="1s")
def test_an_archive_that_hangs_fails_gives_way_to_another_and_does_not_hold_the_server_up(stage, store):
    archive_to(stage, table="public.store_event")
    with store.connect(autocommit=False) as reader:
        reader.execute("LOCK TABLE event")
        written = write(stage)
        wait_failing(stage, "has taken nothing for longer than outbox_relay.archive_timeout")

        # Without a limit it waits for ever, but for nobody's stop.
        stage.pg.set(outbox_relay__archive_timeout=0)
        wait_shown(stage, 1, phase="archiving", events_done=0, events_total=len(written))
        began = time.monotonic()
        stage.pg.restart()
        assert time.monotonic() - began < 10
        wait_shown(stage, 1, phase="archiving")
        archive_to(stage, command="sleep 100")
        wait_until(lambda: stage.pg.value("SELECT EXISTS (SELECT FROM pg_stat_activity WHERE query = 'waiting for the archive''s command')"),
                   20, "the command has its turn")
        archive_to(stage, command="cat > /dev/null")
        wait_truncated(stage)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a command that the server may not end")
def test_a_command_that_cannot_be_killed_keeps_no_server_from_stopping(stage):
    as_root = stage.pg.directory / "as_root"
    shutil.copyfile("/usr/bin/setpriv", as_root)
    as_root.chmod(0o4755)
    runs = stage.pg.directory / "runs"
    archive_to(stage, command=f"exec {as_root} --reuid=0 sh -c 'touch {runs}; exec sleep 30'")
    write(stage)
    wait_until(runs.exists, 20, "the command has its turn")
    assert runs.stat().st_uid == 0
    began = time.monotonic()
    stage.pg.restart()
    assert time.monotonic() - began < 10


def test_a_command_gets_events_page_by_page_however_small_they_are(stage):
    go_on = stage.pg.directory / "go_on"
    archive_to(stage, command=f"head -c 1200000 > /dev/null; until test -e {go_on}; do sleep 0.1; done; cat > /dev/null")
    write(stage, 10_000)
    wait_shown(stage, 1, phase="archiving", events_done=2000)
    go_on.touch()
    wait_truncated(stage)


def test_what_the_archive_leaves_out_is_a_failure_and_what_it_has_already_is_none(stage):
    stage.pg.execute("CREATE TABLE kept (LIKE outbox.event, UNIQUE (event_id), CONSTRAINT single UNIQUE (entity_type))")
    archive_to(stage, table="public.kept")
    written = write(stage)
    wait_failing(stage, "has left 1999 events out")
    stage.pg.execute("ALTER TABLE kept DROP CONSTRAINT single; INSERT INTO kept SELECT * FROM outbox.event LIMIT 500")
    wait_truncated(stage)
    assert [event_id for (event_id,) in stage.pg.execute("SELECT event_id::text FROM kept ORDER BY id")] == written


def test_an_archive_gets_all_that_is_there_when_it_is_being_set(stage):
    stage.pg.execute("CREATE TABLE kept (LIKE outbox.event)")
    with stage.pg.connect(autocommit=False) as session:
        session.execute("""SELECT outbox.archive_to('{"table": "public.kept"}')""")
        pid = session.execute("SELECT pg_backend_pid()").fetchone()[0]
        written = write(stage, 10)
        wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.slices WHERE kept_by = ARRAY[%s]", (f"process {pid}",)),
                   30, "the open transaction is named")
        session.commit()
    wait_truncated(stage)
    assert [event_id for (event_id,) in stage.pg.execute("SELECT event_id::text FROM kept ORDER BY id")] == written


def test_archives_set_at_the_same_time_follow_each_other(stage):
    with ThreadPoolExecutor(5) as sessions:
        list(sessions.map(lambda n: archive_to(stage, command=f"exit {n}"), range(50)))
    assert stage.pg.value("SELECT count(*) FROM outbox.archive") == 1


def test_a_command_that_fails_is_told_though_a_child_of_it_holds_its_input(stage):
    archive_to(stage, command="exec 3<&0; (sleep 30 <&3) & exit 3")
    write(stage)
    wait_failing(stage, "exit code 3")


def test_a_crash_between_archive_and_truncation_costs_nothing(stage):
    stage.pg.execute("CREATE TABLE kept (LIKE outbox.event)")
    archive_to(stage, table="public.kept")
    reader = stage.pg.connect(autocommit=False)
    written = write(stage)
    reader.execute("SELECT count(*) FROM outbox.event")     # keeps the slice from being truncated
    wait_shown(stage, 1, phase="archived", events_done=len(written))
    stage.pg.crash()
    reader.close()
    stage.pg.start()
    wait_truncated(stage)
    assert [event_id for (event_id,) in stage.pg.execute("SELECT event_id::text FROM kept ORDER BY id")] == written


def test_a_slice_that_an_open_transaction_writes_to_holds_up_no_other(stage):
    stage.pg.execute("CREATE TABLE kept (LIKE outbox.event)")
    archive_to(stage, table="public.kept")
    with stage.pg.connect(autocommit=False) as writer:
        writer.execute("SELECT outbox.emit('open', '1')")
        pid = writer.execute("SELECT pg_backend_pid()").fetchone()[0]
        write(stage, 10)
        wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.slices WHERE kept_by = ARRAY['archive', %s]", (f"process {pid}",)),
                   30, "the open transaction is named")
        later = write(stage, 10)
        wait_until(lambda: [event_id for (event_id,) in stage.pg.execute("SELECT event_id::text FROM kept ORDER BY id")] == later,
                   30, "later slices are archived")
        writer.commit()
    wait_truncated(stage)
    assert stage.pg.value("SELECT count(*) FROM kept") == 21


@pytest.mark.server(outbox_relay__archive_timeout="3s")
def test_a_slow_archive_that_goes_on_taking_events_is_none_that_hangs(stage):
    slowly = "import sys, time; [time.sleep(n % 1000 == 0 and 0.4) for n, _ in enumerate(sys.stdin)]"
    archive_to(stage, command=f"/usr/bin/python3 -c '{slowly}'")
    began = time.monotonic()
    write(stage, 10_000)
    wait_truncated(stage)
    assert time.monotonic() - began > 4
    assert "could not archive slice" not in stage.pg.log_text()


@pytest.mark.server(max_worker_processes="4")
def test_the_archiver_takes_turns_with_the_keeper_and_the_lane(stage):
    archive_to(stage, command="sleep 1; cat > /dev/null")
    write(stage, 10)
    wait_truncated(stage)


def test_events_are_archived_as_the_owner_of_the_log(stage):
    stage.pg.execute("CREATE ROLE curator SUPERUSER; ALTER TABLE outbox.event OWNER TO curator; SET ROLE curator; CREATE SCHEMA archive;"
                     " CREATE TABLE archive.event (LIKE outbox.event, written_by text DEFAULT current_user)")
    archive_to(stage, table="archive.event")
    write(stage, 10)
    wait_truncated(stage)
    assert stage.pg.execute("SELECT DISTINCT written_by FROM archive.event") == [("curator",)]


def test_another_server_that_is_away_keeps_everything_until_it_is_back(stage, store):
    archive_to(stage, table="public.store_event")
    store.execute("ALTER TABLE event RENAME TO mislaid")
    written = write(stage)
    wait_failing(stage, "does not exist")
    store.execute("ALTER TABLE mislaid RENAME TO event")
    store.stop()
    wait_failing(stage, "could not connect")
    stage.pg.crash()
    stage.pg.start()
    assert stage.pg.value("SELECT count(*) FROM outbox.event") == len(written)
    store.start()
    wait_truncated(stage)
    assert {row[0] for row in store.execute("SELECT event_id::text FROM event")} == set(written)


def test_another_archive_set_in_the_middle_of_a_slice_gets_all_of_it(stage):
    stage.pg.execute("CREATE TABLE first (LIKE outbox.event, CHECK (payload ->> 'n' <> '2500')); CREATE TABLE second (LIKE outbox.event)")
    stage.pg.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    archive_to(stage, table="public.first")
    written = write(stage)
    wait_failing(stage, "check constraint")
    assert stage.pg.value("SELECT count(*) FROM first") == 2000
    archive_to(stage, table="public.second")
    wait_truncated(stage)
    assert [event_id for (event_id,) in stage.pg.execute("SELECT event_id::text FROM second ORDER BY id")] == written


def test_what_cannot_be_an_archive_is_refused(stage):
    stage.pg.execute("CREATE TABLE narrow (event_id uuid); CREATE ROLE other; CREATE TABLE foreign_owner (LIKE outbox.event);"
                     " ALTER TABLE foreign_owner OWNER TO other; CREATE SCHEMA foreign_schema AUTHORIZATION other;"
                     " CREATE TABLE foreign_schema.event (LIKE outbox.event);"
                     " CREATE TABLE parted (LIKE outbox.event) PARTITION BY LIST (event_type);"
                     " CREATE TABLE foreign_part PARTITION OF parted DEFAULT; ALTER TABLE foreign_part OWNER TO other")
    for options, message in (('{"table": "nowhere"}', "does not exist"), ('{"table": "public.narrow"}', "lacks column"),
                             ('{"table": "public.foreign_owner"}', "does not belong to role"),
                             ('{"table": "public.parted"}', "a partition of it, does not belong to role"),
                             ('{"table": "foreign_schema.event"}', "the schema of table"), ('{"file": "x"}', "invalid archive"),
                             ('{"table": "a", "command": "b"}', "invalid archive"), ('[]', "invalid archive"),
                             ('{"command": " "}', "invalid archive"), ('{"table": "outbox.parked"}', "cannot be archived in it")):
        with pytest.raises(Exception, match=message):
            stage.pg.execute("SELECT outbox.archive_to(%s)", (options,))
    assert stage.pg.value("SELECT count(*) FROM outbox.archive") == 0
