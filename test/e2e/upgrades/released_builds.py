"""What the real build of each release has stored arrives after an upgrade, and no write fails meanwhile."""

from pathlib import Path

import psycopg
import pytest

from harness import build, workload
from harness.catalogs import differences
from harness.parked import emit, wait_parked
from harness.releases import CURRENT, LATEST, RELEASES, installed, programs, update
from harness.stage import Stage
from harness.waiting import wait_until

pytestmark = pytest.mark.long

APPLICATION = """
    CREATE TABLE account (id int PRIMARY KEY, name text, password text);
    SELECT outbox.track('account', '{"entity": "item.owner", "exclude": ["password"], "enrich": {"twice": "$1.id * 2"}}');
    CREATE ROLE app LOGIN IN ROLE pg_monitor;
    GRANT EXECUTE ON FUNCTION outbox.emit TO app;
    CREATE VIEW lanes AS SELECT relay, state, backlog FROM outbox.stats();
    GRANT SELECT, INSERT ON account, lanes TO app;
"""

STORED = ("SELECT tgrelid::regclass::text, tgname, tgenabled, tgargs FROM pg_trigger"
          " WHERE tgfoid = 'outbox.capture'::regproc ORDER BY 1, 2",
          "SELECT relay_id, name, options, paused, log_id FROM outbox.relay ORDER BY 1",
          "SELECT id, event_id, payload::text, state, reason FROM outbox.parked ORDER BY 1")


def stored(pg):
    return [pg.execute(query) for query in STORED]


@pytest.fixture
def stage(make_server, broker):
    """A Stage whose server is not started yet."""
    made = Stage(make_server(outbox_relay__amqp_url=broker.url()), broker)
    yield made
    made.close()


def write(pg, during):
    """Runs writers while the function runs, and for some transactions before and after it. Returns their number of events."""
    def wait_for_commits():
        before = sum(count.commits for count in writers.counts)
        wait_until(lambda: sum(count.commits for count in writers.counts) > before + 30, 60, "the writers go on")

    writers = workload.Writers(pg, count=4, duration=120, seed=pg.value("SELECT count(*) FROM outbox.event"))
    wait_for_commits()
    during()
    wait_for_commits()
    written = writers.stop()
    assert written.unknown == 0
    return written.events


def leave_work(stage, release):
    """Leaves events that are delivered, parked, dead, waiting and, if the release can, scheduled. Returns their number."""
    pg = stage.pg
    for binding in ("item.#", "document.#"):
        stage.broker.declare(stage.queue, binding=binding)
    with pg.start().connect() as session:
        session.execute(f"CREATE EXTENSION outbox_relay; {APPLICATION}")
        workload.prepare(session)
    assert installed(pg) == release
    emit(stage, "unroutable", count=2)
    wait_parked(stage, 2)
    stage.wait_settled()

    def pause():
        pg.execute("SELECT outbox.pause('default')")
        stage.wait_state("paused")

    events = workload.ROWS + 2 + write(pg, pause)
    pg.execute("SELECT outbox.skip('default', max(id), 'a test') FROM outbox.parked")
    if release >= "1.4":
        pg.execute("SELECT outbox.schedule('later', '2100-01-01', 'item.due', '{}')")
    assert pg.value("SELECT (backlog > 0, parked, dead) = (true, 1, 1) FROM outbox.stats()")
    return events


@pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")
@pytest.mark.parametrize("release", RELEASES)
def test_an_upgrade_under_load_fails_no_write_and_loses_no_event(stage, make_server, release):
    pg, current, stage.pg.bin = stage.pg, stage.pg.bin, programs(release)
    events = leave_work(stage, release)
    triggers, *others = stored(pg)
    # The update removes the name of the table's own schema from a rule, and changes nothing else.
    expected = [[(*trigger, rule.replace(b'"search_path": "public"', b'"search_path": null')) for *trigger, rule in triggers],
                *others]

    pg.bin = current
    pg.restart()
    with pg.connect(user="app") as app:
        app.execute("SELECT outbox.emit('item.seen', '{}'); INSERT INTO account VALUES (4, 'Ada', 'secret')")
        events += 2 + write(pg, lambda: update(pg))
        assert stored(pg) == expected
        assert app.execute("SELECT state FROM lanes").fetchall() == [("paused",)]

    if release >= "1.4":
        pg.execute("UPDATE outbox.scheduled_event SET deliver_at = now() WHERE key = 'later'")
        wait_until(lambda: pg.execute("TABLE outbox.scheduled") == [])
        events += 1
    stage.broker.declare(stage.queue)
    assert pg.value("SELECT outbox.resend('relay', 'default', event_id::text) FROM outbox.parked WHERE state = 'dead'") == 1
    pg.execute("SELECT outbox.retry_now('relay', 'default'), outbox.resume_destination('relay', 'default')")
    _, messages = stage.read()
    assert [message.envelope["payload"]["data"] for message in messages if message.event_type == "item.owner.created"] == [
        {"id": 4, "name": "Ada", "twice": 8}]
    report = stage.report()
    assert report.exact() and report.committed == events, report
    wait_until(lambda: pg.value("SELECT status FROM outbox.health()") == "ok")
    assert not [line for line in pg.log_text().splitlines() if "ERROR:" in line and "deadlock detected" not in line]

    fresh = make_server(outbox_relay__databases="none").start()
    with fresh.connect() as session:
        session.execute(f"CREATE EXTENSION outbox_relay; {APPLICATION}")
        workload.prepare(session)
    # A stored rule stays as its release has written it, which stored() has shown.
    assert [each for each in differences(fresh, pg) if not each.startswith('CREATE TRIGGER "!outbox_capture')] == []
    print(f"{release}: {report}")


def test_an_update_before_the_restart_asks_for_it(make_server):
    pg = make_server()
    current, pg.bin = pg.bin, programs(LATEST)
    pg.start().execute("CREATE EXTENSION outbox_relay")
    name = f"outbox_relay--{LATEST}--{CURRENT}.sql"
    script = Path(build.ask(pg.bin / "pg_config", "sharedir"), "extension", name)
    script.write_bytes(Path(build.ask(current / "pg_config", "sharedir"), "extension", name).read_bytes())
    try:
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="Restart PostgreSQL"):
            pg.execute(f"ALTER EXTENSION outbox_relay UPDATE TO '{CURRENT}'")
    finally:
        script.unlink()
