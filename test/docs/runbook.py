"""What docs/how-to/troubleshooting.md says to do about each problem makes it go away: its SQL is run as it stands there."""

import json
import signal
from contextlib import contextmanager

import psycopg
import pytest

from harness import handlers, jobs, processes, replicas, senders, sources
from harness.certificates import Authority
from harness.consumer import read_queue
from harness.dead_letters import wait_dead
from harness.pages import DOCS, blocks, problem_sections, run_sql, section
from harness.receiver import alter_webhook, create_webhook, lose_events, wait_webhook
from harness.waiting import wait_until


def problems(stage):
    return {row[0] for row in stage.pg.execute("SELECT problem FROM outbox.problems('1 second')")}


# Each brings a problem about, and takes its cause away when the block below it ends.

@contextmanager
def broker_away(stage):
    stage.write(1)
    stage.broker.stop()
    yield
    stage.broker.start()


@contextmanager
def no_broker(stage):
    stage.write(1)
    yield
    stage.connect_broker()


@contextmanager
def broker_blocks(stage):
    with stage.broker.blocking():
        stage.write(100)
        yield


@contextmanager
def consumers_behind(stage):
    stage.pg.execute(f"""SELECT outbox.alter_relay('default', '{{"watch_queues": "{stage.queue}", "max_depth": 10}}')""")
    stage.write(100)
    yield
    stage.read()


@contextmanager
def exchange_shared(stage):
    stage.pg.execute("CREATE DATABASE first")
    stage.pg.execute("CREATE EXTENSION outbox_relay; SELECT outbox.emit('t', '{}')", dbname="first")
    wait_until(lambda: stage.broker.depth(stage.queue))
    stage.write(1)
    yield


@contextmanager
def held(stage):
    stage.broker.declare("small", **{"x-max-length": 1, "x-overflow": "reject-publish"})
    stage.write(100)
    yield
    stage.broker.delete(queues=["small"])


@contextmanager
def no_lease(stage):
    """Another connection has it."""
    lease = f"outbox_relay.lease.{stage.pg.value('SELECT log_id FROM outbox.installation')}.default.0"
    with stage.broker.connect() as other:
        other.channel().queue_declare(lease, exclusive=True)
        stage.connect_broker()
        stage.write(1)
        yield


@contextmanager
def lane_fails(stage):
    stage.write(1)
    stage.wait_settled()
    stage.pg.kill(stage.lane_pid())
    yield


@contextmanager
def sender_failed(stage):
    create_webhook(stage.pg, stage.receiver, "a")
    handlers.emit(stage.pg, 1)
    stage.receiver.wait(1)
    processes.send_signal(*senders.of(stage.pg), signal.SIGKILL)
    yield


@contextmanager
def no_consumer(stage):
    stage.pg.execute("""SELECT outbox.create_relay('search', '{"consumer": "postgres"}')""")
    stage.write(1)
    yield


@contextmanager
def no_worker(stage):
    stage.write(1)
    yield
    stage.pg.set(outbox_relay__databases=None)


@contextmanager
def no_worker_slot(stage):
    stage.write(1)
    yield
    assert stage.pg.value("SELECT detail FROM outbox.problems('1 second') WHERE problem = 'no worker slot'").endswith("at least 4")
    stage.pg.set(max_worker_processes=5)
    stage.pg.restart()


@contextmanager
def capture_disabled(stage):
    stage.pg.execute("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF t DEFAULT;"
                     " SELECT outbox.track('t'); ALTER TABLE part DISABLE TRIGGER ALL; ALTER EVENT TRIGGER outbox_guard_drops DISABLE")
    yield


@contextmanager
def subscription_not_captured(stage):
    table = "CREATE TABLE t (id int PRIMARY KEY);"
    publisher = stage.make_server(wal_level="logical").start()
    publisher.execute(table + "CREATE PUBLICATION p FOR TABLE t")
    stage.pg.execute(table + "SELECT outbox.track('t')")
    stage.pg.execute(f"CREATE SUBSCRIPTION s CONNECTION '{publisher.dsn()}' PUBLICATION p")
    wait_until(lambda: stage.pg.value("SELECT srsubstate = 'r' FROM pg_subscription_rel"))
    yield


@contextmanager
def behind(stage):
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_rate": 10}')""")
    stage.write(1000)
    yield


@contextmanager
def unroutable(stage):
    stage.write(1)
    yield
    stage.broker.declare(stage.queue)


@contextmanager
def paused(stage):
    stage.pg.execute("SELECT outbox.pause_destination('relay', 'default', 'a test')")
    yield


@contextmanager
def capture_failures(stage):
    stage.pg.execute("CREATE TABLE divisor AS SELECT 0 AS n; CREATE TABLE t (id int PRIMARY KEY)")
    stage.pg.execute("""SELECT outbox.track('t', '{"on_failure": "record", "enrich": {"q": "SELECT 1 / n FROM divisor"}}')""")
    stage.pg.execute("INSERT INTO t VALUES (1)")
    yield
    stage.pg.execute("UPDATE divisor SET n = 1")


@contextmanager
def archive_fails(stage):
    directory = stage.pg.directory / "archive"
    stage.pg.execute(f"""SELECT outbox.archive_to('{{"command": "cat > {directory}/$OUTBOX_FIRST_ID"}}')""")
    stage.write(10)
    yield
    directory.mkdir()
    processes.own(directory)


@contextmanager
def log_full(stage):
    wait_until(lambda: stage.write(1) or "log full" in problems(stage), 60, "the log is full", interval=0.2)
    yield
    stage.connect_broker()


@contextmanager
def events_soon_lost(stage):
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_retained": 4}')""")
    wait_until(lambda: stage.write(300) or "events soon lost" in problems(stage), 60, "the log is near its limit")
    yield


@contextmanager
def events_lost(stage):
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_retained": 1}')""")
    wait_until(lambda: stage.write(300) or "events lost" in problems(stage), 60, "the log is above its limit")
    yield
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"max_retained": null}')""")


@contextmanager
def queue_not_watched(stage):
    stage.pg.execute("""SELECT outbox.alter_relay('default', '{"watch_queues": "misspelled"}')""")
    stage.write(1)
    yield
    stage.pg.execute(f"""SELECT outbox.alter_relay('default', '{{"watch_queues": "{stage.queue}"}}')""")
    wait_until(lambda: stage.pg.execute("SELECT 1 FROM outbox.queue_stats() WHERE messages IS NOT NULL"))


@contextmanager
def handler_unavailable(stage):
    stage.pg.execute(handlers.SCHEMA)
    handlers.create_relay(stage.pg)
    stage.pg.execute("ALTER FUNCTION app.on_event RENAME TO gone")
    handlers.emit(stage.pg, 1)
    yield
    stage.pg.execute("ALTER FUNCTION app.gone RENAME TO on_event")


def inbox_with(trap="SELECT", then="SELECT", dead=0):
    @contextmanager
    def provoke(stage):
        stage.pg.execute(handlers.SCHEMA)
        handlers.trap(stage.pg, 1, trap)
        handlers.create_inbox(stage.pg, stage.queue)
        stage.pg.execute(then)
        handlers.emit(stage.pg, 1, 100)
        wait_dead(stage.pg, "inbox", "in", dead)
        yield
        stage.pg.execute("DELETE FROM app.trap")
        stage.broker.declare(stage.queue)
    return provoke


@contextmanager
def dead_letters_in_broker(stage):
    queue = stage.broker.declare(f"{stage.queue}.dlq")
    stage.write(1)
    stage.wait_settled()
    stage.pg.execute(f"""SELECT outbox.alter_relay('default', '{{"watch_queues": ["{stage.queue}"]}}')""")
    stage.pg.execute(handlers.SCHEMA)
    handlers.create_inbox(stage.pg, stage.queue)
    yield
    with stage.broker.connect() as connection:
        connection.channel().queue_purge(queue)
    wait_until(lambda: not problems(stage), 30, "the relay and the inbox have seen the empty queue")
    stage.broker.delete(queues=[queue])


@contextmanager
def queue_expires(stage):
    def declare(**options):
        stage.pg.execute("SELECT outbox.declare_queue('default', 'expiring', %s)", (json.dumps({"dead_letters": False} | options),))

    declare(message_ttl=3_600_000)      # the default of 1.6
    declare()
    yield
    declare(message_ttl=3_600_000)
    stage.broker.delete(queues=["expiring"])


@contextmanager
def setting_ignored(stage):
    yield


@contextmanager
def webhook_gone(stage):
    stage.receiver.answer = lambda request: 410
    create_webhook(stage.pg, stage.receiver, "a", max_backlog=1, event_types="t")
    handlers.emit(stage.pg, 2)
    yield
    stage.receiver.answer = lambda request: 200


@contextmanager
def webhook_loses_events(stage):
    create_webhook(stage.pg, stage.receiver, "a", event_types="t")
    stage.pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    lose_events(stage.pg, "a")
    stage.pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    yield


@contextmanager
def webhook_deletes_nothing(stage):
    stage.receiver.answer = lambda request: 404
    create_webhook(stage.pg, stage.receiver, "a", requests={"t": "DELETE /{entity_id}"})
    handlers.emit(stage.pg, 3)
    yield


@contextmanager
def webhook_needs_tenant(stage):
    create_webhook(stage.pg, stage.receiver, "acme")
    stage.pg.execute("SELECT outbox.emit('t', '{}', workspace_id => '7')")
    yield


@contextmanager
def role_needed(stage):
    stage.pg.execute(handlers.SCHEMA + "ALTER FUNCTION app.on_event OWNER TO postgres")
    stage.pg.execute("""SELECT outbox.create_relay('audit', '{"handler": "app.on_event"}')""")
    stage.pg.execute("ALTER FUNCTION app.on_event OWNER TO app")
    yield


@contextmanager
def webhook_far_behind(stage):
    create_webhook(stage.pg, stage.receiver, "a", max_retained=1, event_types="t")
    stage.pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    handlers.emit(stage.pg, 4000)
    yield


@contextmanager
def certificate_expires(stage):
    def install(days):
        made = authority.issue("client", days=days)
        alter_webhook(stage.pg, "a", url=stage.receiver.url.replace("http", "https"),
                      auth={"certificate": made.cert_file.read_text(), "key": made.key_file.read_text()})

    authority = Authority(stage.pg.directory / "authority")
    create_webhook(stage.pg, stage.receiver, "a")
    install(days=1)
    yield
    install(days=30)


@contextmanager
def webhooks_restored(stage):
    create_webhook(stage.pg, stage.receiver, "a")
    create_webhook(stage.pg, stage.receiver, "unpaid")
    stage.pg.execute("SELECT outbox.pause_destination('webhook', 'unpaid'); UPDATE outbox.webhook SET log_id = gen_random_uuid()")
    assert stage.pg.execute("SELECT name FROM outbox.webhooks WHERE pause_reason IS NOT NULL") == [("a",)]
    yield


@contextmanager
def webhook_paused(stage):
    create_webhook(stage.pg, stage.receiver, "a", max_backlog=3, event_types="t")
    stage.pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    handlers.emit(stage.pg, 2)
    yield


def replica_with(change, fix="SELECT"):
    """Both statements run on the replica."""
    @contextmanager
    def provoke(stage):
        source = stage.make_server(**replicas.SOURCE).start()
        for server in source, stage.pg:
            server.execute("CREATE TABLE t (id int PRIMARY KEY)")
        stage.pg.execute("SELECT outbox.track('t')")
        replicas.subscribe(source, stage.pg)
        stage.pg.execute(change)
        source.execute("INSERT INTO t VALUES (1)")
        yield
        stage.pg.execute(fix)
    return provoke


def pull_with(change, fix="SELECT"):
    """Both statements run at the source."""
    @contextmanager
    def provoke(stage):
        source = sources.open_source(stage.make_server(shared_preload_libraries=""))
        sources.as_owner(source, sources.PLANE)
        sources.import_tables(stage.pg, source.port)
        sources.adopt(stage.pg)
        source.execute(change)
        yield
        source.execute(fix)
    return provoke


@contextmanager
def pull_restored(stage):
    with pull_with("SELECT")(stage):
        stage.pg.execute("UPDATE outbox.pull SET log_id = gen_random_uuid()")
        yield


@contextmanager
def job_failed(stage):
    stage.pg.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0); SELECT outbox.track('t')")
    jobs.backfill(stage.pg, "t", where="1 / id > 0")
    yield


@contextmanager
def restored_schedule(stage):
    stage.write(1)
    stage.wait_settled()
    stage.pg.execute("UPDATE outbox.relay SET log_id = gen_random_uuid(); SELECT outbox.schedule('k', now(), 't', '{}');"
                     " UPDATE outbox.scheduled_event SET log_id = gen_random_uuid()")
    yield


LOOPBACK = {"outbox_relay__webhook_allowed_networks": "127.0.0.1"}
ELSEWHERE = {"outbox_relay__databases": "elsewhere"}
UNBOUND = {"bound": False, "outbox_relay__unroutable_ttl": 2}
CASES = {
    "broker away": (broker_away, {}),
    "no broker": (no_broker, {"connected": False}),
    "broker blocks": (broker_blocks, {}),
    "consumers behind": (consumers_behind, {}),
    "exchange shared": (exchange_shared, {}),
    "held": (held, {}),
    "no lease": (no_lease, {"connected": False}),
    "lane fails": (lane_fails, {"outbox_relay__crash_limit": 1}),
    "sender failed": (sender_failed, LOOPBACK),
    "no consumer": (no_consumer, {}),
    "no worker": (no_worker, ELSEWHERE),
    "no keeper": (no_worker, ELSEWHERE),
    "no worker slot": (no_worker_slot, {"max_worker_processes": 2}),
    "capture disabled": (capture_disabled, {}),
    "subscription not captured": (subscription_not_captured, {}),
    "subscription stalled": (replica_with("ALTER TABLE t RENAME TO gone", "ALTER TABLE gone RENAME TO t"), replicas.REPLICA),
    "subscription disabled": (replica_with("ALTER SUBSCRIPTION app DISABLE"), replicas.REPLICA),
    "subscription mismatch": (replica_with("ALTER TABLE t ALTER id TYPE bigint", "ALTER TABLE t ALTER id TYPE int"),
                              replicas.REPLICA),
    "table not replicated": (replica_with("CREATE TABLE own (id int PRIMARY KEY); SELECT outbox.track('own')",
                                          "ALTER TABLE own ENABLE TRIGGER USER"), replicas.REPLICA),
    "behind": (behind, {}),
    "parked events": (unroutable, {"bound": False}),
    "dead events": (unroutable, UNBOUND),
    "dead letters in broker": (dead_letters_in_broker, {}),
    "broker may lose events": (queue_expires, {}),
    "handler unavailable": (handler_unavailable, {}),
    "inbox stalled": (inbox_with(), {"bound": False}),
    "inbox behind": (inbox_with("SELECT pg_sleep(0.3)"), {}),
    "inbox failures": (inbox_with("SELECT 1 / 0", dead=1), {}),
    "inbox paused": (inbox_with(then="SELECT outbox.pause_destination('inbox', 'in')"), {}),
    "pull stalled": (pull_with("ALTER TABLE outbox RENAME TO gone", "ALTER TABLE gone RENAME TO outbox"), {}),
    "pull incomplete": (pull_with("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;"
                                  " CREATE POLICY few ON outbox USING (id < 0)", "CREATE POLICY every ON outbox USING (true)"), {}),
    "pull failures": (pull_with("INSERT INTO outbox DEFAULT VALUES"), {}),
    "pull paused": (pull_restored, {}),
    "webhook failures": (webhook_gone, LOOPBACK),
    "webhook behind": (webhook_gone, LOOPBACK),
    "webhook backlog high": (webhook_paused, LOOPBACK),
    "scheduled events late": (restored_schedule, {}),
    "certificate expires": (certificate_expires, LOOPBACK),
    "job failed": (job_failed, {}),
    "webhooks restored": (webhooks_restored, LOOPBACK),
    "webhook events soon lost": (webhook_far_behind, LOOPBACK),
    "webhook deletes nothing": (webhook_deletes_nothing, LOOPBACK),
    "webhook needs tenant": (webhook_needs_tenant, LOOPBACK),
    "role needed": (role_needed, {}),
    "webhook overflow": (webhook_loses_events, LOOPBACK),
    "paused": (paused, {}),
    "capture failures": (capture_failures, {}),
    "archive fails": (archive_fails, {"outbox_relay__retention": "1s"}),
    "log full": (log_full, {"connected": False, "outbox_relay__retention": "1s"}),
    "setting ignored": (setting_ignored, {"outbox_relay__max_retained": 5000}),
    "queue not watched": (queue_not_watched, {}),
    "events lost": (events_lost, {"connected": False, "outbox_relay__retention": "1s"}),
    "events soon lost": (events_soon_lost, {"connected": False, "outbox_relay__retention": "1s", "outbox_relay__max_retained": "4MB"}),
}


@pytest.mark.parametrize("problem", [pytest.param(name, marks=pytest.mark.server(**settings))
                                     for name, (_, settings) in CASES.items()])
def test_what_the_runbook_says_of_a_problem_ends_it(stage, receiver, make_server, problem):
    stage.receiver, stage.make_server = receiver, make_server
    provoke, _ = CASES[problem]
    with provoke(stage):
        wait_until(lambda: problem in problems(stage), 30, f"health says {problem}")
    for _, sql in blocks(problem_sections()[problem]):
        run_sql(stage.pg, sql)
    wait_until(lambda: problem not in problems(stage), 60, f"health does not say {problem} any more")


def test_no_repair_resumes_a_webhook_that_was_paused_on_purpose(brokerless, receiver):
    pg = brokerless
    create_webhook(pg, receiver, "acme")
    pg.execute("SELECT outbox.pause_destination('webhook', 'acme', 'on purpose')")
    handlers.emit(pg, 1)
    wait_webhook(pg, "acme", "backlog = 1")
    repairs = [sql for problem, text in problem_sections().items() if "webhook" in problem for _, sql in blocks(text)]
    _, (_, print_resumes), _ = blocks(section("how-to/operations.md", "### Move to a new cluster"))
    assert len(repairs) > 5
    for sql in (*repairs, run_sql(pg, print_resumes, "-At")):
        run_sql(pg, sql)
        assert pg.execute("SELECT state, pause_reason FROM outbox.webhooks") == [("paused", "on purpose")], sql


def test_every_problem_has_a_section():
    elsewhere = "disk full", "node differs", "node unavailable"      # in full_disk.py and citus.py of e2e
    elsewhere += ("restored from a backup",)        # in e2e/operations/restored_backups.py
    elsewhere += "no puller", "old kept events", "rule needs review", "rule lost"       # in e2e/sql_edition/source_health.py
    elsewhere += "source soon deletes", "source capture"        # in e2e/sql_edition/kept_events.py
    elsewhere += "awaiting source", "handlers missed events"        # in e2e/sql_edition/positions.py
    elsewhere += ("source went back",)      # in e2e/sql_edition/source_lease.py
    assert set(problem_sections()) == {*CASES, *elsewhere, "inbox dead letters in broker"}      # shares its case


def test_an_alert_can_link_to_each_problem_by_its_name():
    page = (DOCS / "how-to/troubleshooting.md").read_text(encoding="utf-8")
    assert [name for name in problem_sections() if f"\n## {name}\n" not in page and f'<a id="{name.replace(" ", "-")}">' not in page] == []


def test_the_application_can_continue_without_the_library_and_get_its_events_back(stage):
    def run(heading):
        ((_, sql),) = blocks(section("how-to/troubleshooting.md", heading))
        run_sql(pg, sql)

    def use_library(old, new, preload):
        pg.execute("UPDATE pg_proc SET probin = %s WHERE probin = %s", (f"$libdir/{new}", f"$libdir/{old}"))
        pg.set(shared_preload_libraries=preload)
        pg.restart()

    pg = stage.pg
    pg.execute("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF t DEFAULT;"
               " CREATE TABLE own (id serial PRIMARY KEY, event_type text, payload jsonb); SELECT outbox.track('t'), outbox.adopt('own')")
    work = "INSERT INTO t VALUES ({0}); INSERT INTO own VALUES ({0}, 'own', '1'); CREATE TABLE other (); DROP TABLE other"
    use_library("outbox_relay", "missing", "")
    for statement in (*work.format(1).split(";")[:3], 'ALTER TABLE t DISABLE TRIGGER "!outbox_capture"'):
        with pytest.raises(psycopg.errors.UndefinedFile):
            pg.execute(statement)
    run("## The library is missing")
    pg.execute(work.format(1) + "; TRUNCATE t")
    use_library("missing", "outbox_relay", "outbox_relay")
    assert "capture disabled" in problems(stage)
    run("## capture disabled")
    pg.execute(work.format(2))
    assert pg.execute("SELECT event_type FROM outbox.event ORDER BY id") == [("t.created",), ("own",)]
    assert stage.report().exact() and not problems(stage)


def test_changes_that_fail_for_a_broken_rule_go_through_and_are_made_up_for(stage):
    stage.pg.execute("CREATE TABLE price (id int, amount int); CREATE TABLE orders (id int PRIMARY KEY, updated_at timestamptz DEFAULT now())")
    stage.pg.execute("SELECT outbox.track('orders', %s)", ('{"enrich": {"price": "SELECT max(amount) FROM price"}}',))
    stage.pg.execute("DROP TABLE price")
    let_through, make_up = (sql for _, sql in blocks(section("how-to/troubleshooting.md", "## Writes to a tracked table fail")))
    with pytest.raises(psycopg.errors.UndefinedTable):
        stage.pg.execute("INSERT INTO orders VALUES (1)")
    stage.pg.psql("-c", let_through)
    stage.pg.execute("INSERT INTO orders VALUES (1)")
    stage.pg.execute("CREATE TABLE price (amount int)")
    stage.pg.psql("-c", make_up)
    stage.pg.execute("INSERT INTO orders VALUES (2)")
    assert stage.pg.execute("SELECT event_type, entity_id FROM outbox.event ORDER BY id") == [("orders.updated", "1"), ("orders.created", "2")]
