"""The ring of slices: what is settled and old is truncated, and nothing else."""

import shutil
import time
import uuid

import pytest

from harness import checker, clients
from harness.consumer import read_queue
from harness.waiting import wait_until

RETENTION = 3   # seconds

pytestmark = pytest.mark.server(outbox_relay__retention=f"{RETENTION}s")


class Ledger:
    """What was committed, as its writer knows it: the log forgets it."""

    def __init__(self, stage):
        self.stage = stage
        self.rows = []

    def write(self, events, session=None, entity="e"):
        with self.stage.pg.connect() as own:
            written = (session or own).execute("SELECT outbox.emit('t', '{}', %s, (n %% 7)::text), (n %% 7)::text"
                                               "  FROM generate_series(1, %s) AS n", (entity, events)).fetchall()
        for event_id, key in written:
            id = (event_id.int >> 80) * 1000 + (event_id.int >> 64 & 0xFFF)
            self.rows.append((str(event_id), id, entity, key))

    def write_for(self, seconds):
        end = time.monotonic() + seconds
        with self.stage.pg.connect() as session:
            while time.monotonic() < end:
                self.write(20, session)
                time.sleep(0.1)

    def report(self, timeout=60):
        return checker.check(self.rows, read_queue(self.stage.broker, self.stage.queue, {row[0] for row in self.rows}, timeout))


@pytest.fixture
def ledger(stage):
    return Ledger(stage)


def events(stage):
    return stage.pg.value("SELECT count(*) FROM outbox.event")


def wait_truncated(stage, timeout=60):
    wait_until(lambda: events(stage) == 0, timeout, "the log is empty", interval=0.1)


def wait_kept(stage, reason, timeout=30):
    """Waits for a full slice that is old enough, and kept by nothing but this."""
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.slices WHERE kept_by = ARRAY[%s]", (reason,)) > 0,
               timeout, f"a slice is kept by {reason} alone", interval=0.1)


@pytest.mark.server(outbox_relay__clock_offset="-86400000")
def test_a_log_that_hardly_grows_fills_no_disk(stage):
    stage.pg.execute("SELECT outbox.emit('t', '1')")
    assert stage.pg.value("SELECT disk_full_at > now() + interval '99 years' FROM outbox.slices WHERE disk_full_at IS NOT NULL")


@pytest.mark.server(outbox_relay__clock_offset="-1000", outbox_relay__retention="2d")
def test_the_disk_is_full_when_the_log_has_gone_on_like_that(stage):
    write_half_a_megabyte(stage)
    size, seconds = stage.pg.execute("SELECT size, extract(epoch FROM disk_full_at - now()) FROM outbox.slices WHERE state = 'writing'")[0]
    century = 100 * 365 * 86400
    assert float(seconds) == pytest.approx(min(shutil.disk_usage(stage.pg.directory).free / (size / 1000), century), rel=0.1)


def test_settled_events_are_truncated_when_they_are_old(stage, ledger):
    ledger.write_for(3 * RETENTION)
    assert 0 < events(stage) < len(ledger.rows), "it turns while it is written"
    wait_truncated(stage)
    assert stage.pg.value("SELECT count(*) FROM outbox.slices WHERE state = 'full'") == 0
    assert stage.pg.value("SELECT count(*) FROM outbox.progress JOIN outbox.slice USING (slice) WHERE NOT writing") == 0
    assert stage.pg.value("SELECT sum(n_tup_upd + n_tup_del) FROM pg_stat_all_tables WHERE schemaname = 'outbox'"
                          " AND relname ~ '^(event|progress|tally)_'") == 0

    # Neither ids nor positions go back.
    stage.pg.set(outbox_relay__clock_offset=-3600)
    stage.pg.restart()
    ledger.write(10)
    assert ledger.rows[-10][1] > ledger.rows[-11][1]
    assert ledger.report().exact()


@pytest.mark.server(connected=False)
def test_events_that_a_relay_has_yet_to_settle_are_kept(stage, ledger):
    ledger.write_for(2 * RETENTION)
    wait_kept(stage, 'relay "default"')
    assert events(stage) == len(ledger.rows)
    stage.connect_broker()
    assert ledger.report().exact()
    wait_truncated(stage)


@pytest.mark.server(connected=False)
def test_the_log_is_full_when_no_slice_is_free_and_the_present_one_has_had_its_share(stage, ledger):
    full = "SELECT EXISTS (SELECT FROM outbox.problems() WHERE problem = 'log full')"
    wait_until(lambda: ledger.write(1) or stage.pg.value(full), 30, "the log is full", interval=0.1)
    stage.pg.set(outbox_relay__retention="1h")
    wait_until(lambda: not stage.pg.value(full), 10, "the present slice has room")
    assert stage.pg.value("SELECT count(*) FROM outbox.slices WHERE state = 'free'") == 0


@pytest.mark.core
def test_a_paused_relay_holds_events_back_and_a_dropped_one_does_not(stage, ledger):
    stage.pg.execute("SELECT outbox.create_relay('second'); SELECT outbox.pause_destination('relay', 'second')")
    ledger.write(100)
    stage.pg.execute("SELECT pg_sleep(%s)", (RETENTION / 2,))
    ledger.write(1)
    wait_kept(stage, 'relay "second"')
    stage.pg.execute("SELECT outbox.drop_relay('second')")
    wait_truncated(stage)


def test_a_slice_that_an_open_transaction_writes_to_is_kept_and_truncated_afterwards(stage, ledger):
    with stage.pg.connect(autocommit=False) as session:
        ledger.write(10, session, entity="open")
        ledger.write(10)
        pid = session.execute("SELECT pg_backend_pid()").fetchone()[0]
        wait_kept(stage, f"process {pid}")
        ledger.write_for(2 * RETENTION)
        wait_until(lambda: events(stage) < len(ledger.rows) - 10, 30, "others are truncated meanwhile")
    assert ledger.report().exact()
    wait_truncated(stage)


def test_who_changes_a_relay_and_does_not_end_is_named(stage, ledger):
    ledger.write(1)
    stage.wait_confirmed(1)     # The relay's row exists now. An uncommitted pause would create it, and no lane could start.
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SELECT outbox.pause_destination('relay', 'default')")
        ledger.write(10)
        stage.wait_settled()
        wait_kept(stage, f"process {session.execute('SELECT pg_backend_pid()').fetchone()[0]}")
    wait_truncated(stage)


def test_a_relay_made_in_an_open_transaction_gets_what_is_committed_meanwhile(stage, ledger):
    ledger.write(1)
    stage.wait_settled()
    stage.broker.declare("second", exchange="second")
    with stage.pg.connect(autocommit=False) as session:
        session.execute("SELECT outbox.create_relay('second', '{\"exchange\": \"second\"}')")
        ledger.write(10)
        stage.pg.execute("SELECT pg_sleep(%s)", (3 * RETENTION,))
    missing = {row[0] for row in ledger.rows[1:]}
    received = read_queue(stage.broker, "second", missing, 30)
    stage.broker.delete(queues=["second"], exchanges=["second"])
    assert {message.event_id for message in received} == missing


@pytest.mark.server(connected=False, outbox_relay__retention="1s")
def test_writing_goes_on_when_no_slice_is_free(stage, ledger):
    wait_until(lambda: ledger.write(10) or stage.pg.value("SELECT count(*) FROM outbox.slices WHERE state = 'free'") == 0,
               30, "all slices are full", interval=0.2)
    ledger.write(10)
    wait_until(lambda: "event log has no free slice" in stage.pg.log_text(), 10, "the log says so")
    assert events(stage) == len(ledger.rows)
    stage.connect_broker()
    assert ledger.report().exact()
    wait_truncated(stage)


def test_chosen_event_ids_are_forgotten_with_their_events(stage):
    emit = "SELECT outbox.emit('t', '{}', event_id => %s)"
    chosen = uuid.uuid4()
    for _ in range(2):
        stage.pg.execute(emit, (chosen,))
    assert events(stage) == 1
    wait_truncated(stage)
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.emitted") == 0, 10, "the id is forgotten")
    stage.pg.execute(emit, (chosen,))
    assert events(stage) == 1


@pytest.mark.server(outbox_relay__dead_retention="2s", outbox_relay__max_message_size="1kB")
def test_dead_events_have_a_retention_of_their_own(stage):
    stage.pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 1000)))")
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.parked WHERE state = 'dead'") == 1, 10, "it is dead")
    wait_until(lambda: stage.pg.value("SELECT count(*) FROM outbox.parked") == 0, 20, "it is discarded")
    assert stage.stats()["discarded"] == 1


def test_dead_events_and_slices_go_beside_an_open_batch_and_other_locks(brokerless):
    pg = brokerless
    emit = "SELECT outbox.emit('t', jsonb_build_object('n', %s::int), 'thing', %s)"
    pg.set(outbox_relay__retention="2s")
    clients.create_relay(pg, on_dead="block")
    with clients.client(pg) as client, pg.connect(autocommit=False) as other:
        pg.execute(emit, (1, "a"))
        client.fail_until_dead(pg)
        wait_until(lambda: pg.value("SELECT count(until) FROM outbox.slice") or not pg.execute("TABLE outbox.event"))
        pg.execute(emit, (2, "a"))
        pg.execute(emit, (3, "b"))
        assert client.receive() == [("b", 3)]
        assert pg.value("SELECT count(*) FROM outbox.dead_letters") == 1
        other.execute("LOCK outbox.emitted")        # for the step that follows a truncation
        wait_until(lambda: not pg.execute("SELECT 1 FROM outbox.event WHERE payload ->> 'n' = '1'"), 20, "the slice is truncated")
        pg.set(outbox_relay__dead_retention="1s")
        wait_until(lambda: not pg.execute("TABLE outbox.dead_letters"), 10, "the dead event is discarded")
        other.rollback()
        client.ack_all()
        assert client.receive(wait="10 s") == [("a", 2)]
    assert pg.value("SELECT discarded FROM outbox.relay WHERE name = 'c'") == 1


def write_half_a_megabyte(stage):
    stage.pg.execute("SELECT count(outbox.emit('t', to_jsonb(repeat('x', 500)))) FROM generate_series(1, 500)")


@pytest.mark.parametrize("limit", [pytest.param(setting, marks=pytest.mark.server(**{"outbox_relay__retention": "1min", setting: "4MB"}))
                                   for setting in ("outbox_relay__retention_size", "outbox_relay__max_retained")])
def test_settled_events_go_earlier_when_the_log_is_large_and_none_is_lost(stage, limit):
    for _ in range(30):
        write_half_a_megabyte(stage)
        stage.wait_settled()      # a relay that falls behind by max_retained does lose events
        time.sleep(0.3)
    wait_until(lambda: stage.pg.value("SELECT outbox.log_size()") < 5_000_000, 20, "the log is small again")
    assert events(stage) > 0
    assert stage.stats()["discarded"] == 0


@pytest.mark.server(outbox_relay__retention="1s", outbox_relay__retention_size="1MB", outbox_relay__max_retained="16MB", connected=False)
def test_above_max_retained_a_relay_loses_little_at_a_time(stage, note):
    wait_until(lambda: write_half_a_megabyte(stage) or stage.pg.execute("SELECT 1 FROM outbox.relay WHERE discarded > 0"), 60, "the oldest are lost",
               interval=0.1)
    discarded, kept = stage.pg.value("SELECT discarded FROM outbox.relay"), events(stage)
    note(f"{discarded} lost, {kept} kept")
    assert discarded < kept / 2


@pytest.mark.server(connected=False)
def test_without_a_relay_age_alone_counts(stage, ledger):
    stage.pg.execute("SELECT outbox.drop_relay('default')")
    ledger.write(100)
    assert events(stage) == 100
    wait_truncated(stage)


@pytest.mark.server(bound=False)
def test_a_parked_event_is_delivered_though_its_slice_is_gone(stage, ledger):
    ledger.write(10)
    wait_truncated(stage)
    assert stage.pg.value("SELECT count(*) FROM outbox.parked") == 10
    stage.broker.declare(stage.queue)
    stage.pg.execute("SELECT outbox.retry_now('relay', 'default')")
    assert ledger.report().exact()


@pytest.mark.server(outbox_relay__retention="1s", outbox_relay__retention_size="1MB", connected=False)
@pytest.mark.core
def test_above_max_retained_a_relay_loses_the_oldest_events_and_says_how_many(stage, ledger):
    stage.pg.execute("SELECT outbox.create_relay('patient')")
    stage.pg.execute("SELECT outbox.create_relay('impatient', '{\"max_retained\": 4, \"event_types\": \"t\"}')")
    fill = "SELECT outbox.emit(CASE n % 2 WHEN 0 THEN 't' ELSE 'u' END, to_jsonb(repeat('x', 500))) FROM generate_series(1, 1000) AS n"
    wait_until(lambda: stage.pg.execute(fill) and stage.pg.value("SELECT outbox.log_size()") > 3_000_000, 30, "the log grows")
    wait_until(lambda: "events soon lost" in str(stage.pg.execute("SELECT problem, relay FROM outbox.problems()")), 10, "health warns")
    stage.pg.execute("SELECT outbox.drop_relay('default'), outbox.drop_relay('patient')")
    wait_until(lambda: stage.pg.execute(fill) and stage.pg.value("SELECT discarded FROM outbox.relay") > 0, 60, "the oldest are lost",
               interval=0.2)
    wait_until(lambda: 'relay "impatient" lost ' in stage.pg.log_text(), 10, "the log says so")
    wait_until(lambda: stage.stats("impatient")["backlog"] == stage.pg.value("SELECT count(*) FROM outbox.event WHERE event_type = 't'"),
               10, "what is left is what the relay still has to do")
    lost = "SELECT severity, relay FROM outbox.problems() WHERE problem = 'events lost'"
    assert stage.pg.execute(lost) == [("failing", "impatient")]
    stage.pg.execute("SELECT outbox.pause_destination('relay', 'impatient')")
    wait_until(lambda: stage.pg.execute(lost) == [("degraded", "impatient")])
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'impatient')")
    assert [relay for _, relay in stage.pg.execute(lost)] == ["impatient"]
    stage.pg.execute("SELECT outbox.resume_destination('relay', 'impatient'), outbox.pause_destination('relay', 'impatient')")
    assert stage.pg.execute(lost) == []


@pytest.mark.server(connected=False)
@pytest.mark.parametrize("free, severity", [(10 ** 15, "degraded"), (10 ** 7, "failing")])
def test_a_full_log_pages_if_the_disk_will_be_full_within_a_day(stage, ledger, free, severity):
    """The disk's size is the only thing that is replaced."""
    shown = "SELECT severity FROM outbox.problems() WHERE problem = 'log full'"
    stage.pg.execute(f"CREATE OR REPLACE FUNCTION outbox.free_disk_space(target regclass) RETURNS bigint RETURN {free}")
    assert wait_until(lambda: ledger.write(1) or stage.pg.execute(shown), 30, "the log is full", interval=0.1) == [(severity,)]
