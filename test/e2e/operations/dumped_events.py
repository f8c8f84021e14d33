"""A full dump has every undelivered event, and each destination gets its own after the resume."""

import getpass
import json
import subprocess
import threading
import time
import uuid
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from harness import clients, handlers, processes
from harness.consumer import read_queue
from harness.postgres import Postgres
from harness.receiver import create_webhook
from harness.waiting import wait_until

LOOPBACK = {"outbox_relay__webhook_allowed_networks": "127.0.0.1/32"}
KEYS = 20
# The rows say which events must exist: those of a key are numbered from 1 to its n. pg_dump reads `a.first` before the log.
ITEMS = f"""
    CREATE SCHEMA a;
    CREATE TABLE a.first AS SELECT md5(i::text) FROM generate_series(1, 30000) AS i;
    CREATE TABLE item AS SELECT id, 0 AS n FROM generate_series(1, {KEYS}) AS id"""
CHANGE = """WITH changed AS (UPDATE item SET n = n + 1 WHERE id BETWEEN %s AND %s RETURNING *)
            SELECT outbox.emit('t', jsonb_build_object('n', n), 'thing', id::text) FROM changed"""
TRUNCATIONS = "SELECT max(truncated_until) FROM outbox.slice"


def change(pg, times=1):
    for _ in range(times):
        pg.execute(CHANGE, (1, KEYS))


def changes(pg):
    return {str(key): list(range(1, n + 1)) for key, n in pg.execute("SELECT id, n FROM item WHERE n > 0")}


def by_key(events):
    numbers = {}
    for key, n in events:
        numbers.setdefault(key, []).append(n)
    return numbers


def resume(pg, *names):
    for name in names:
        pg.execute("SELECT outbox.resume_destination(kind, name) FROM outbox.destinations WHERE name = %s", (name,))


def pause(pg, *names):
    for name in names:
        pg.execute("SELECT outbox.pause_destination('relay', %s)", (name,))
    wait_until(lambda: pg.value("SELECT bool_and(state = 'paused') FROM outbox.stats() WHERE relay = ANY (%s)", (list(names),)))


def dump(pg, *options, user="postgres"):
    path = pg.directory / f"dump.{uuid.uuid4()}"
    pg.run_client("pg_dump", "-Fc", "-f", path, *options, user=user)
    return path


def consume(pg):
    """Empties the relay `c`. Its effects commit with its position, as those of the handler do."""
    with clients.client(pg) as client:
        while batch := client.receive(wait="0"):
            client.session.execute("INSERT INTO app.consumed (key, n) SELECT * FROM unnest(%s::text[], %s::int[])",
                                   [list(column) for column in zip(*batch)])
            client.ack_all()


def consumed(pg):
    consume(pg)
    return by_key(pg.execute("SELECT key, n FROM app.consumed ORDER BY place"))


def handled(pg):
    return by_key(pg.execute("SELECT key, n FROM app.handled ORDER BY place"))


def prepare(pg):
    """Creates the items and the consumer `c`."""
    pg.execute(ITEMS)
    clients.create_relay(pg, lanes=2)
    pg.execute("CREATE TABLE app.consumed (place serial, key text, n int); ALTER TABLE app.consumed OWNER TO app")
    return pg


@pytest.fixture
def pg(brokerless):
    return prepare(brokerless)


@pytest.fixture
def restore(make_server):
    def into_new_server(path, **settings):
        copy = make_server(**LOOPBACK, **settings).start()
        copy.execute("CREATE ROLE app LOGIN; CREATE ROLE backup")
        copy.run_client("pg_restore", "--exit-on-error", "-j4", "-d", "postgres", path)
        # outbox.verify() starts with the minute in which the log was made, and the dump's events may be of the one before.
        copy.execute("UPDATE outbox.slice SET since = since - interval '1 hour'")
        return copy

    return into_new_server


@contextmanager
def stalled_dump(pg):
    """pg_dump has its snapshot, but has not read the log, because nobody reads its output. Yields its backend's pid, and a
    function that lets it finish and returns the file."""
    def finish():
        output, errors = process.communicate(timeout=120)
        if process.returncode != 0:
            raise RuntimeError(errors.decode())
        path.write_bytes(output)
        return path

    path = pg.directory / "stalled"
    with subprocess.Popen([pg.bin / "pg_dump", "-Fc", "-Z0", pg.dsn()], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            (pid,), = wait_until(lambda: pg.execute("SELECT pid FROM pg_stat_activity WHERE query ^@ 'COPY a.first'"))
            yield pid, finish
        finally:
            process.kill()


class EveryKind:
    """A broker's relay with one lane and one with three, a handler, a consumer and a webhook."""

    QUEUES = ("narrow", "wide")
    NAMES = (*QUEUES, "audit", "c", "w")

    def __init__(self, pg, broker, receiver):
        self.broker, self.receiver = broker, receiver
        self.messages = {queue: [] for queue in self.QUEUES}
        pg.execute("SELECT outbox.drop_relay('default')")
        prepare(pg)
        handlers.create_relay(pg)
        create_webhook(pg, receiver, "w")
        for queue, lanes in zip(self.QUEUES, (1, 3)):
            broker.declare(queue, exchange=queue)
            pg.execute("SELECT outbox.create_relay(%s, %s)", (queue, json.dumps({"exchange": queue, "lanes": lanes})))

    def close(self):
        self.broker.delete(queues=self.QUEUES, exchanges=self.QUEUES)

    def arrivals(self):
        for queue, messages in self.messages.items():
            messages += [message.envelope for message in read_queue(self.broker, queue, (), quiet=0.1)]
        bodies = self.messages | {"w": [request.json for request in self.receiver.accepted()]}
        return {name: [(body["entity_id"], body["payload"]["n"]) for body in each] for name, each in bodies.items()}

    def check(self, copy):
        """Makes newer changes, and resumes one destination after the other. Returns figures."""
        def firsts():
            outside = {name: by_key(dict.fromkeys(events)) for name, events in self.arrivals().items()}
            return outside | {"audit": handled(copy), "c": consumed(copy)}

        def count(numbers):
            return sum(map(len, numbers.values()))

        restored = count(changes(copy))
        backlogs = dict(copy.execute("SELECT relay, sum(backlog)::int FROM outbox.stats() GROUP BY 1"))
        change(copy)
        expected = changes(copy)
        resume(copy, *self.NAMES)
        copy.execute("SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
        wait_until(lambda: all(count(numbers) >= count(expected) for numbers in firsts().values()), 30, "all events have arrived")
        assert firsts() == dict.fromkeys(self.NAMES, expected)
        assert copy.execute("SELECT name, problem FROM outbox.relay, outbox.verify(name) WHERE problem IS NOT NULL") == []
        assert copy.execute("TABLE outbox.carried_event") == []
        duplicates = {name: len(events) - len(set(events)) for name, events in self.arrivals().items()}
        return f"{restored} restored changes, none missing or out of order; backlogs {backlogs}; duplicates {duplicates}"


@pytest.fixture
def every_kind(start_installed, broker, receiver):
    pg = start_installed(outbox_relay__amqp_url=broker.url(), **LOOPBACK)
    with closing(EveryKind(pg, broker, receiver)) as kinds:
        yield pg, kinds


def fall_behind(pg):
    """Leaves each destination at another position."""
    for name in ("narrow", "audit", "wide", "outbox.webhooks"):
        change(pg)
        wait_until(lambda: pg.value("SELECT sum(backlog) = 0 FROM outbox.stats() WHERE relay = %s", (name,)))
        pause(pg, name)
        if name == "audit":
            consume(pg)
    change(pg, 3)


@pytest.mark.core
def test_each_kind_of_destination_gets_its_undelivered_events_before_newer_ones(every_kind, restore, broker):
    pg, kinds = every_kind
    fall_behind(pg)
    copy = restore(dump(pg), outbox_relay__amqp_url=broker.url(), outbox_relay__clock_offset=-3600)
    kinds.check(copy)
    assert {name: len(events) for name, events in kinds.arrivals().items()} == dict.fromkeys(("narrow", "wide", "w"), 8 * KEYS)


@pytest.mark.parametrize("option, grant", [("--inserts", "GRANT pg_read_all_data TO backup"), ("--compress=0", """
    SELECT outbox.grant_access('backup', 'backup'); GRANT USAGE ON SCHEMA a, app TO backup;
    GRANT SELECT ON ALL TABLES IN SCHEMA a, app, public TO backup; GRANT SELECT ON ALL SEQUENCES IN SCHEMA app TO backup""")],
                         ids=["pg_read_all_data", "purpose"])
def test_a_role_for_backups_dumps_the_events_and_a_copy_passes_them_on(pg, restore, option, grant):
    pg.execute(f"TRUNCATE a.first; CREATE ROLE backup LOGIN; {grant}")
    change(pg, 2)
    first = restore(dump(pg, option, user="backup"), outbox_relay__clock_offset=-3600)
    assert first.value("SELECT sum(backlog) FROM outbox.stats()") == 2 * KEYS
    change(first)
    second = restore(dump(first))
    resume(second, "c")
    assert consumed(second) == changes(first)


def test_a_late_commit_and_a_parked_event_keep_their_places(pg, restore):
    pg.execute("""SELECT outbox.create_relay('behind', '{"consumer": "app"}')""")
    with pg.connect(autocommit=False) as late, clients.client(pg) as client:
        late.execute(CHANGE, (1, 1))
        pg.execute(CHANGE, (2, 2))
        client.receive()
        client.fail()
        pg.execute(CHANGE, (3, KEYS))
        consume(pg)
    pg.execute("UPDATE outbox.parked SET next_attempt_at = now() + '1 hour'")
    pg.execute(CHANGE, (1, 2))
    copy = restore(dump(pg))
    resume(copy, "c")
    copy.execute("SELECT outbox.retry_now('relay', 'c')")
    wait_until(lambda: consumed(copy) == changes(copy), 10)
    clients.assert_counted_once(copy)


def test_the_events_of_a_dropped_relay_do_not_stay(pg, restore):
    change(pg)
    copy = restore(dump(pg))
    assert copy.value("SELECT count(*) FROM outbox.carried_event") == KEYS
    copy.execute("SELECT outbox.drop_relay('c')")
    assert copy.execute("SELECT id FROM outbox.carried_event UNION ALL SELECT id FROM outbox.event") == []


def test_a_dormant_default_adds_no_events(start_installed):
    pg = prepare(start_installed())
    change(pg)
    consume(pg)
    assert pg.execute("SELECT * FROM outbox.events_to_carry()") == []


def test_an_event_is_carried_whole_and_chosen_ids_stay_taken(pg, restore):
    emit = """SELECT outbox.emit('t', (SELECT jsonb_agg(md5) FROM a.first WHERE md5 < '1'), 'e', 'i', 'o', 'w', 'p', 'u', 'SYSTEM',
                                 '3', '{"h": 1}', %s)"""
    events = """SELECT to_jsonb(e) - 'xid' - 'slice' #- '{headers, outbox-original-xid}',
                       coalesce(headers ->> 'outbox-original-xid', xid::text) FROM outbox.event AS e WHERE event_id = %s"""
    delivered, pending = uuid.uuid4(), uuid.uuid4()
    pg.execute(emit, (delivered,))
    consume(pg)
    pg.execute(emit, (pending,))
    copy = restore(dump(pg), outbox_relay__retention="5s").restart()
    wait_until(lambda: copy.pids("outbox_relay keeper", "postgres"))
    time.sleep(0.3)     # a new keeper forgets the IDs of events that are gone
    for chosen in delivered, pending:
        copy.execute(emit, (chosen,))
    resume(copy, "c")
    assert copy.execute("SELECT event_id FROM outbox.event") == [(pending,)]
    assert copy.execute(events, (pending,)) == pg.execute(events, (pending,))


def test_a_capture_failure_can_be_reconciled_after_a_restore(pg, restore):
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE divisor AS SELECT 0 AS d;
                  SELECT outbox.track('t', '{"on_failure": "record", "enrich": {"q": "SELECT 1 / d FROM public.divisor"}}')""")
    pg.execute("INSERT INTO t VALUES (1)")
    copy = restore(dump(pg))
    copy.execute("UPDATE divisor SET d = 1; SELECT outbox.reconcile('t')")
    assert copy.execute("SELECT event_type, entity_id FROM outbox.event") == [("t.created", "1")]


def release_first_slice(pg):
    """It is full because of its size, and stays for its retention."""
    pg.set(outbox_relay__retention="1min", outbox_relay__retention_size="1MB")
    pg.execute("""SELECT outbox.emit('t', jsonb_build_object('n', 1, 'fill', jsonb_agg(md5)), 'thing', '1')
                    FROM a.first WHERE md5 < '4'; UPDATE item SET n = 1 WHERE id = 1""")
    consume(pg)
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.slice_release WHERE released_at IS NOT NULL"), 20)


def wait_empty_log(pg):
    wait_until(lambda: not pg.execute("SELECT 1 FROM outbox.event LIMIT 1"), 20, "the log is empty")


def test_a_stalled_dump_keeps_the_slices_that_it_needs(pg, restore):
    pg.set(outbox_relay__retention="1s")
    change(pg)
    consume(pg)
    change(pg)
    with stalled_dump(pg) as (pid, finish):
        consume(pg)
        wait_until(lambda: pg.execute("SELECT 1 FROM outbox.slices WHERE kept_by = ARRAY[%s]", (f"process {pid}",)), 20)
        copy = restore(finish())
    wait_empty_log(pg)
    resume(copy, "c")
    assert consumed(copy) == changes(pg)


def test_a_dump_keeps_no_slice_that_was_released_before_it_and_still_has_the_positions(pg, restore):
    release_first_slice(pg)
    with stalled_dump(pg) as (_, finish), pg.connect(autocommit=False) as has_read_the_log:
        has_read_the_log.execute("SELECT count(*) FROM outbox.events_to_carry()")
        pg.set(outbox_relay__retention="1s")
        wait_empty_log(pg)
        copy = restore(finish())
    resume(copy, "c")
    assert consumed(copy) == changes(pg)


def test_a_new_relay_takes_a_release_back(pg):
    release_first_slice(pg)
    with pg.frozen(*pg.pids("outbox_relay keeper", "postgres")):
        pg.execute("""SELECT outbox.create_relay('new', '{"consumer": "app", "start": "beginning"}')""")
        assert pg.value("SELECT outbox.is_released(0::smallint)") is False
        assert pg.value("SELECT count(*) FROM outbox.events_to_carry()") == 1
    wait_until(lambda: not pg.execute("SELECT 1 FROM outbox.slice_release"), 20)


def test_a_dump_fails_if_max_retained_takes_a_slice_from_it(pg):
    change(pg)
    with stalled_dump(pg) as (_, finish):
        pg.execute("SELECT count(outbox.emit('t', to_jsonb(md5))) FROM a.first WHERE md5 < '8'")
        pg.set(outbox_relay__retention="1s", outbox_relay__max_retained="1MB")
        wait_empty_log(pg)
        with pytest.raises(RuntimeError, match="was truncated during the dump"):
            finish()


def test_a_dump_of_a_standby_fails_instead_of_having_a_gap(pg, make_server):
    change(pg)
    standby = make_server()
    standby.base_backup(pg)
    standby.start_standby(pg)
    assert standby.run_client("pg_dump", "-t", "outbox.carried_event").count("\tthing\t") == KEYS
    pg.set(autovacuum="off", outbox_relay__retention="1s")
    standby.set(hot_standby_feedback="on")
    with stalled_dump(standby) as (_, finish):
        consume(pg)
        wait_empty_log(standby)
        with pytest.raises(RuntimeError, match="was truncated during the dump"):
            finish()


@contextmanager
def load(pg):
    """Four writers whose transactions overlap, and the consumer's client."""
    def write(first):
        with pg.connect(autocommit=False) as session:
            while not stop.is_set():
                session.execute(CHANGE, (first, first + KEYS // 4 - 1))
                time.sleep(0.02)
                session.commit()

    def read():
        while not stop.wait(0.3):
            consume(pg)

    stop = threading.Event()
    threads = [threading.Thread(target=write, args=(first,)) for first in range(1, KEYS, KEYS // 4)]
    threads.append(threading.Thread(target=read))
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


@pytest.mark.long
@pytest.mark.parametrize("stall", [0, 8])
def test_a_dump_under_load_has_an_event_for_every_change(every_kind, restore, broker, note, stall):
    """What the original sends after the dump's snapshot is thrown away. It must not make up for a gap."""
    pg, kinds = every_kind
    pg.set(outbox_relay__retention="2s")
    with load(pg):
        wait_until(lambda: pg.value(TRUNCATIONS), 30, "slices are being truncated")
        pause(pg, *kinds.QUEUES, "outbox.webhooks")
        kinds.arrivals()
        before = len(kinds.receiver.requests)
        time.sleep(1)
        with stalled_dump(pg) as (pid, finish):
            pg.execute("SELECT outbox.resume_destination('relay', name) FROM outbox.relay WHERE paused")
            time.sleep(stall)
            kept = pg.value("SELECT count(*) FROM outbox.slices WHERE kept_by = ARRAY[%s]", (f"process {pid}",))
            path = finish()
    pg.stop()
    del kinds.receiver.requests[before:]
    for queue in kinds.QUEUES:
        read_queue(broker, queue, ())
    copy = restore(path, outbox_relay__amqp_url=broker.url())
    note(f"{kinds.check(copy)}; the dump kept {kept} slices")
    assert kept > 0 or not stall


@pytest.mark.long
def test_a_large_backlog_is_carried_and_leaves_little_memory_in_use(pg, restore, note):
    events = 300_000
    handlers.emit(pg, 1000, events // 1000)
    started = time.monotonic()
    path = dump(pg)
    dumped = time.monotonic() - started
    with restore(path).connect() as session:
        started = time.monotonic()
        session.execute("SELECT outbox.resume_destination('relay', 'c')")
        resumed = time.monotonic() - started
        memory = processes.anonymous_memory(session.info.backend_pid)
        note(f"{events} events: dumped in {dumped:.1f} s, resumed in {resumed:.1f} s, leaving {memory / 1e6:.0f} MB in the session")
        assert session.execute("SELECT count(*) FROM outbox.event").fetchone() == (events,)
        assert memory < 50e6


@pytest.mark.long
@pytest.mark.skipif(not Path("/usr/bin/pg_upgradecluster").exists(), reason="needs Debian's postgresql-common")
def test_pg_upgradecluster_carries_the_events_over(make_server, pg_config, broker, receiver, note):
    """The clusters are in a private directory, and pg_ctl starts the build that has the extension."""
    def run(*command, **options):
        environment = processes.environment(PG_CLUSTER_CONF_ROOT=str(root))
        return processes.run([str(part) for part in command], 300, env=environment, **options)

    spare = make_server()
    root, version = spare.directory, (spare.data / "PG_VERSION").read_text(encoding="ascii").strip()
    if not Path(f"/usr/lib/postgresql/{version}/bin/initdb").exists():
        pytest.skip("needs Debian's package of this PostgreSQL")
    if (user.pw_name if (user := processes.server_user()) else getpass.getuser()) != "postgres":
        pytest.skip("the clusters' superuser must be postgres")
    pg = Postgres(root, pg_config)
    pg.log = root / "new.log"
    settings = pg.settings | {"outbox_relay.amqp_url": broker.url(), "outbox_relay.webhook_allowed_networks": "127.0.0.1/32"}
    run("pg_createcluster", version, "old", "-d", root / "old", "-s", root, "-l", root / "old.log", "-p", pg.port,
        "--", "-A", "trust")
    with open(root / version / "old" / "postgresql.conf", "a", encoding="utf-8") as conf:
        conf.writelines(f"{name} = '{value}'\n" for name, value in settings.items())
    (root / version / "old" / "pg_ctl.conf").write_text(f"pg_ctl_options = '-p {pg.bin / 'postgres'}'\n", encoding="utf-8")
    try:
        run("pg_ctlcluster", version, "old", "start")
        with closing(EveryKind(pg.install(), broker, receiver)) as kinds:
            fall_behind(pg)
            log_id = pg.value("SELECT log_id FROM outbox.installation")
            output = run("pg_upgradecluster", "-v", version, "--rename=new", f"--logfile={pg.log}", version, "old",
                         root / "new").stdout
            assert "error" not in output.lower(), output
            assert pg.value("SELECT log_id FROM outbox.installation") != log_id
            note(kinds.check(pg))
    finally:
        for cluster in ("old", "new"):
            run("pg_ctlcluster", version, cluster, "stop", "-m", "immediate", check=False)


def test_a_carried_event_has_the_body_that_the_original_sends(brokerless, receiver):
    pg = brokerless
    create_webhook(pg, receiver, "w")
    pause(pg, "outbox.webhooks")
    for _ in range(2):
        pg.execute("SELECT outbox.emit('t', '{}', 'thing', '1')")
    pg.execute("CREATE DATABASE restored")
    pg.run_client("pg_restore", "--exit-on-error", "-d", "restored", dump(pg))
    resume(pg, "outbox.webhooks")
    receiver.wait(2)
    pg.execute("SELECT outbox.resume_destination('webhook', 'w')", dbname="restored")
    bodies = [request.body for request in receiver.wait(4)]
    assert bodies[2:] == bodies[:2]
