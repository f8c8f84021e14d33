"""Programs and data of each release keep working: before ALTER EXTENSION UPDATE, during it and after it."""

import hashlib
from itertools import pairwise
from pathlib import Path

import pytest

from harness import build, workload
from harness.parked import emit, wait_parked
from harness.releases import LATEST, RELEASES, installed, programs, update
from harness.stage import Stage

# One line for each thing that a program can depend on.
INTERFACE = """
    WITH functions AS (SELECT * FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace),
         relations AS (SELECT * FROM pg_class WHERE relnamespace = 'outbox'::regnamespace AND relkind IN ('r', 'p', 'v', 'S'))
    SELECT format('%s(%s) returns %s', proname, pg_get_function_arguments(oid), pg_get_function_result(oid)) FROM functions
    UNION ALL  -- A new overload would make GRANT ... ON FUNCTION name ambiguous.
    SELECT format('%s has %s signatures', proname, count(*)) FROM functions GROUP BY proname
    UNION ALL
    SELECT format('column %s of %s: %s %s', attnum, relname, attname, format_type(atttypid, atttypmod))
      FROM relations JOIN pg_attribute ON attrelid = oid AND attnum > 0
    UNION ALL
    SELECT format('%s on %s to %s', privilege_type, name, grantee::regrole)
      FROM (SELECT proname, proacl FROM functions UNION ALL SELECT relname, relacl FROM relations) AS o (name, acl),
           aclexplode(acl)
"""

APPLICATION = """
    CREATE TABLE account (id int PRIMARY KEY, name text, password text);
    SELECT outbox.track('account', '{"entity": "item.owner", "exclude": ["password"], "enrich": {"twice": "$1.id * 2"}}');
    CREATE ROLE app LOGIN IN ROLE pg_monitor;
    GRANT EXECUTE ON FUNCTION outbox.emit TO app;
    CREATE VIEW lanes AS SELECT * FROM outbox.stats();
    GRANT SELECT, INSERT ON account, lanes TO app;
"""

STORED = ("SELECT target::text, enabled, rule FROM outbox.rules ORDER BY 1",
          "SELECT relay_id, name, options, paused, log_id FROM outbox.relay ORDER BY 1",
          "SELECT id, event_id, payload::text, state, reason FROM outbox.parked ORDER BY 1",
          "SELECT id, event_id, payload::text FROM outbox.event ORDER BY 1",
          "SELECT relay, backlog, parked, dead FROM lanes")


def stored(pg):
    return [pg.execute(query) for query in STORED]


@pytest.fixture(params=RELEASES)
def release(request):
    return request.param


@pytest.fixture
def stage(make_server, broker):
    """A Stage whose server is not started yet."""
    made = Stage(make_server(outbox_relay__amqp_url=broker.url()), broker)
    yield made
    made.close()


def leave_work(stage, release):
    """Installs the release and leaves 200 delivered events, a parked one, a dead one and a backlog of 300."""
    stage.broker.declare(stage.queue, binding="item.#")
    stage.pg.start().execute(f"CREATE EXTENSION outbox_relay VERSION '{release}'; {APPLICATION}")
    stage.write(200)
    emit(stage, "unroutable", count=2)
    wait_parked(stage, 2)
    stage.wait_settled()
    stage.pause()
    stage.pg.execute("SELECT outbox.skip('default', max(id), 'a test') FROM outbox.parked")
    stage.write(300)
    assert stored(stage.pg)[-1] == [("default", 300, 1, 1)]


def finish_work(stage):
    with stage.pg.connect(user="app") as app:
        app.execute("SELECT outbox.emit('item.seen', '{}')")
        app.execute("INSERT INTO account VALUES (4, 'Ada', 'secret')")
        assert app.execute("SELECT state, backlog FROM lanes").fetchall() == [("paused", 302)]
    stage.broker.declare(stage.queue)
    stage.pg.execute("SELECT outbox.redrive('default', id) FROM outbox.parked WHERE state = 'dead'")
    stage.pg.execute("SELECT outbox.retry('default'), outbox.resume('default')")
    _, messages = stage.read()
    assert [message.envelope["payload"]["data"] for message in messages if message.event_type == "item.owner.created"] == [
        {"id": 4, "name": "Ada", "twice": 8}]
    report = stage.report()
    assert report.exact() and report.committed == 504, report


@pytest.mark.core(LATEST)
def test_the_library_serves_a_released_catalog(stage, release):
    leave_work(stage, release)
    finish_work(stage)
    stage.pg.execute("CALL outbox.drain('default')")
    wait_parked(stage, 0)
    assert stage.pg.execute("SELECT DISTINCT problem FROM outbox.verify('default')") == [(None,)]
    assert stage.pg.value("SELECT status FROM outbox.health()") == "ok"
    assert stage.pg.value("SELECT outbox.metrics()").endswith("# EOF\n")
    assert installed(stage.pg) == release


@pytest.mark.core("1.0")
def test_the_update_keeps_backlog_parked_events_rules_grants_and_views(stage, release):
    leave_work(stage, release)
    before = stored(stage.pg)
    update(stage.pg)
    assert stored(stage.pg) == before
    finish_work(stage)


@pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")
@pytest.mark.parametrize("release", [pytest.param(version, marks=() if version in ("1.0", LATEST) else pytest.mark.long)
                                     for version in RELEASES])      # the update from 1.0 runs every script
def test_the_update_under_load_loses_and_duplicates_nothing(stage, release):
    stage.broker.declare(stage.queue)
    stage.pg.start().execute(f"CREATE EXTENSION outbox_relay VERSION '{release}'; {APPLICATION}")
    with stage.pg.connect() as session:
        workload.prepare(session)
    writers = workload.Writers(stage.pg, count=4, duration=60)
    stage.wait_confirmed(workload.ROWS + 100)
    update(stage.pg)
    stage.wait_confirmed(stage.stats()["confirmed"] + 100)
    written = writers.stop()
    report = stage.report()
    assert report.exact() and report.committed == workload.ROWS + written.events, report


@pytest.mark.core(LATEST)
def test_every_function_column_grant_and_setting_of_a_release_still_exists(make_server, release):
    pg = make_server().start()
    pg.execute(f"CREATE EXTENSION outbox_relay VERSION '{release}'")
    released = set(pg.execute(INTERFACE))
    update(pg)
    assert len(released) > 500
    assert released - set(pg.execute(INTERFACE)) == set()

    settings = Path(__file__).with_name(f"settings-{release}.txt").read_text(encoding="ascii").split()
    assert len(settings) > 20
    assert pg.execute("SELECT name FROM unnest(%s::text[]) AS name WHERE current_setting(name, true) IS NULL", (settings,)) == []


@pytest.mark.core
def test_the_released_script_is_installed_unchanged(pg_config, release):
    before = [f"--{version}" for version, following in pairwise(RELEASES) if following == release]
    script = Path(build.ask(pg_config, "sharedir"), "extension", f"outbox_relay{''.join(before)}--{release}.sql")
    assert hashlib.sha256(script.read_bytes()).hexdigest() == RELEASES[release].sha256


@pytest.mark.long
@pytest.mark.parametrize("updated", [False, True])
def test_a_data_directory_written_by_a_released_build_opens_whole(stage, release, updated):
    current, stage.pg.bin = stage.pg.bin, programs(release)
    leave_work(stage, release)
    assert stage.pg.value("SELECT default_version FROM pg_available_extensions WHERE name = 'outbox_relay'") == release
    before = stored(stage.pg)
    stage.pg.bin = current
    stage.pg.restart()
    if updated:
        update(stage.pg)
    assert stored(stage.pg) == before
    finish_work(stage)
