"""The source keeps each event until it is delivered, so a second server can be lost. soak/lost_server.py does that under load."""

import json
import time

import psycopg
import pytest

from harness import releases, roles, sql_edition
from harness.receiver import first_arrivals, in_order, wait_webhook
from harness.sources import problems, wait_pull
from harness.sql_edition import apply_config, expire_lease, pull_entry
from harness.waiting import wait_until

EMIT = """SELECT outbox.emit('t', jsonb_build_object('n', n), 'thing', key::text)
            FROM generate_series(%s::int, %s) AS n, generate_series(1, %s) AS key"""
GRANTS_OF_1_5 = """CREATE ROLE relay LOGIN; GRANT USAGE ON SCHEMA outbox TO relay;
                   GRANT SELECT, DELETE ON outbox.sql_edition_event TO relay"""
STEPS_OF_1_5 = """CREATE EXTENSION postgres_fdw;
    CREATE SERVER app FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{}', dbname 'postgres');
    CREATE USER MAPPING FOR CURRENT_USER SERVER app OPTIONS (user 'relay');
    IMPORT FOREIGN SCHEMA outbox LIMIT TO (sql_edition_event) FROM SERVER app INTO public;
    SELECT outbox.adopt('public.sql_edition_event')"""


@pytest.fixture
def source(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(server)
    return server


@pytest.fixture
def set_up(make_server, source, receiver):
    """set_up(webhook's options, **pull's options): a new second server."""
    def new_server(webhook=None, **options):
        pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start().install()
        webhooks = {"crm": {"url": receiver.url, **(webhook or {})}}
        apply_config(pg, webhooks=webhooks, pulls={"app": pull_entry(source.port, **options)})
        return pg
    return new_server


def emit(source, first, last=None, keys=1):
    source.execute(EMIT, (first, last or first, keys))


def kept(source):
    return [n for n, in source.execute("SELECT (payload ->> 'n')::int FROM outbox.sql_edition_kept ORDER BY pull_order")]


def wait_kept(source, expected):
    wait_until(lambda: kept(source) == expected and not source.execute("TABLE outbox.event"), 30, f"the source keeps {expected}")


@pytest.mark.core
def test_an_empty_server_with_the_exported_file_delivers_what_the_lost_one_had_not(make_server, source, set_up, receiver):
    first = set_up()
    emit(source, 1)
    receiver.wait(1)
    wait_kept(source, [])
    receiver.answer = lambda request: 503
    emit(source, 2, 6)
    wait_kept(source, [2, 3, 4, 5, 6])
    exported = first.value("SELECT outbox.export_config(true)")
    assert exported["pulls"] == {"app": pull_entry(source.port, keep_for=172800)}
    assert "hunter2" not in first.value("SELECT outbox.export_config()::text") and apply_config(first, **exported) == []
    time.sleep(2.5)
    first.destroy()
    expire_lease(source)
    emit(source, 7)
    assert kept(source) == [2, 3, 4, 5, 6] and "no puller" in problems(source, "1 s")

    receiver.answer = lambda request: 200
    second = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start().install()
    assert ("pulls", "app", "created") in apply_config(second, **exported)
    assert [request.json["payload"]["n"] for request in receiver.wait(7)] == [1, 2, 3, 4, 5, 6, 7]
    wait_kept(source, [])
    assert problems(source, "1 s") == problems(second) == {}


def test_rows_are_released_if_the_last_read_of_a_lane_is_a_full_batch(source, set_up):
    pg = set_up()
    pg.execute(f"{sql_edition.DESTINATION}, outbox.pause_destination('relay', 'ignoring'), outbox.drop_webhook('crm')")
    emit(source, 1, 1000)
    wait_until(lambda: len(kept(source)) == 1000)
    pg.execute("SELECT outbox.resume_destination('relay', 'ignoring')")
    wait_kept(source, [])


def test_a_pause_makes_the_pull_read_no_row_again(source, set_up, receiver):
    """After a pause that outlasts the log's retention, nothing would show that such a row is a duplicate."""
    pg = set_up()
    for n in range(1, 4):
        emit(source, n)
        receiver.wait(n)
        pg.execute("SELECT outbox.pause_destination(kind, name) FROM outbox.destinations WHERE kind = 'pull'")
        wait_until(lambda: not pg.pids("outbox_relay pull"))
        pg.execute("SELECT outbox.resume_destination(kind, name) FROM outbox.destinations WHERE kind = 'pull'")
    emit(source, 4)
    wait_pull(pg, "pulled = 4")
    assert pg.value("SELECT duplicates FROM outbox.pull_stats()") == 0


def test_the_last_rows_get_their_mark_while_the_source_is_down(source, set_up, receiver):
    pg = set_up()
    for n in range(1, 4):
        emit(source, n)
        receiver.wait(n)
    source.stop("immediate")
    wait_until(lambda: pg.value("SELECT max(last_id) > (SELECT max(id) FROM outbox.event) FROM outbox.pull_mark"), 10)


def test_a_dead_letter_keeps_only_its_own_row(source, set_up, receiver):
    receiver.answer = lambda request: 400 if request.json["payload"]["n"] == 2 else 200
    pg = set_up()
    emit(source, 1, 4)
    failed = wait_until(lambda: [request for request in receiver.requests if request.status == 400])[0]
    wait_kept(source, [2, 3, 4])
    wait_webhook(pg, "crm", "backlog = 3")      # until the lane has recorded the failure, there is nothing to skip
    pg.execute("SELECT outbox.skip_event('webhook', 'crm', %s)", (failed.json["event_id"],))
    wait_webhook(pg, "crm", "dead = 1 AND backlog = 0")
    wait_kept(source, [2])
    pg.execute("SELECT outbox.discard_dead('webhook', 'crm', older_than => '0')")
    wait_kept(source, [])


def test_a_parked_event_keeps_only_its_row_and_a_consumer_that_is_away_the_later_ones(source, set_up, receiver):
    pg = set_up()
    pg.execute("""CREATE TABLE defect AS SELECT true AS is_present;
                  CREATE FUNCTION handle(event jsonb) RETURNS void LANGUAGE sql AS
                      $$ SELECT 1 / (event #> '{payload,n}' <> '2' OR NOT is_present)::int FROM public.defect $$;
                  SELECT outbox.create_relay('handler', '{"handler": "handle", "lanes": 2}')""")
    emit(source, 1, keys=20)
    wait_kept(source, [])
    emit(source, 2)
    source.execute("""SELECT outbox.emit('t', '{"n": 3}', 'other', key::text) FROM generate_series(1, 20) AS key""")
    wait_until(lambda: pg.value("SELECT count(*) = 1 FROM outbox.parked WHERE state = 'parked'"))
    wait_kept(source, [2])
    pg.execute("""UPDATE defect SET is_present = false; SELECT outbox.retry_now('relay', 'handler');
                  SELECT outbox.create_relay('client', jsonb_build_object('consumer', current_user))""")
    wait_kept(source, [])
    emit(source, 4)
    wait_kept(source, [4])
    pg.execute("SELECT outbox.ack_events('client', ARRAY(SELECT event_id FROM outbox.receive('client')))")
    wait_kept(source, [])


def test_health_pages_before_the_limit_which_spares_what_the_current_server_lacks(source, set_up, receiver):
    first = set_up({"paused": "for a test"}, keep_for="8 s")
    emit(source, 1, 2)
    wait_kept(source, [1, 2])
    assert "failing" not in problems(first).values()
    wait_until(lambda: problems(first).get("source soon deletes") == "failing", 20)
    assert kept(source) == [1, 2]
    wait_kept(source, [])
    apply_config(first, pulls={"app": pull_entry(source.port)})
    assert "no longer keeps" in first.log_text()
    assert "no longer keeps" in first.value("SELECT detail FROM outbox.problems() WHERE severity = 'failing'")
    first.execute("SELECT outbox.resume_destination('webhook', 'crm')")
    assert first_arrivals(receiver.wait(2)) == in_order(1, 2)
    wait_until(lambda: problems(first) == {})

    first.execute("SELECT outbox.pause_destination('webhook', 'crm')")
    emit(source, 3)
    wait_kept(source, [3])
    first.destroy()
    expire_lease(source)
    source.execute("UPDATE outbox.sql_edition_kept SET pulled_at = '2000-01-01', created_at = '2000-01-01'")
    second = set_up({"paused": "for a test", "workspace_id": "tenant"}, keep_for="8 s")
    wait_pull(second, "pulled = 1")
    assert kept(source) == [3]


@pytest.mark.long
def test_a_tenant_s_webhook_keeps_rows_until_the_limit_and_does_not_page(source, set_up, receiver):
    receiver.answer = lambda request: 503
    pg = set_up({"critical": False}, keep_for="5 s")
    emit(source, 1)
    wait_kept(source, [1])
    wait_webhook(pg, "crm", "backlog = 1")
    time.sleep(3)
    assert kept(source) == [1]
    wait_kept(source, [])
    assert "failing" not in problems(pg).values()


def test_a_batch_whose_reply_was_lost_arrives_before_later_events(source, set_up, receiver):
    pg = set_up()
    emit(source, 1)
    receiver.wait(1)
    with source.connect(autocommit=False) as session:
        session.execute(EMIT, (2, 2, 1))
        session.execute("""SELECT FROM outbox.sql_edition_lease AS l, outbox.lock_lease(l.generation) AS locked,
                                       outbox.pull_events(l.generation, locked.last_order, 0, 10, 1000, 1000)""")
        session.execute(EMIT, (3, 3, 1))
    assert [request.json["payload"]["n"] for request in receiver.wait(3)] == [1, 2, 3]
    wait_kept(source, [])
    assert pg.value("SELECT duplicates FROM outbox.pull_stats()") == 0


def test_an_id_that_is_used_again_after_a_truncation_is_not_taken_for_a_pulled_one(source, set_up, receiver):
    set_up()
    for number in 1, 2, 3:
        source.execute("TRUNCATE outbox.sql_edition_event RESTART IDENTITY")
        emit(source, number)
        assert receiver.wait(number)[-1].json["payload"]["n"] == number


def test_many_rollbacks_between_the_events_lose_and_reorder_nothing(source, set_up, receiver):
    set_up()
    source.execute("""DO $$ BEGIN FOR n IN 1 .. 600 LOOP
                          PERFORM outbox.emit('t', jsonb_build_object('n', n), 'thing', '1'),
                                  nextval('outbox.sql_edition_event_id_seq');
                      END LOOP; END $$""")
    assert [request.json["payload"]["n"] for request in receiver.wait(600)] == list(range(1, 601))
    wait_kept(source, [])


def test_a_pull_that_gets_another_source_reads_all_of_its_kept_rows(make_server, source, set_up, receiver):
    emit(source, 1, 5)
    source.execute(sql_edition.KEEP_EVENTS)
    staging = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(staging)
    emit(staging, 100)
    pg = set_up(connection=pull_entry(staging.port)["connection"])
    receiver.wait(1)
    wait_kept(staging, [])
    apply_config(pg, pulls={"app": pull_entry(source.port)})
    assert first_arrivals(receiver.wait(6)) == {"1": [100, 1, 2, 3, 4, 5]}


@pytest.mark.long
def test_a_dead_letter_that_is_resent_at_any_moment_keeps_its_row_and_the_pull_its_lock(source, set_up, receiver):
    receiver.answer = lambda request: 503
    pg = set_up(max_poll_delay="1 min")
    emit(source, 1)
    event_id = wait_until(lambda: receiver.requests)[0].json["event_id"]
    wait_webhook(pg, "crm", "backlog = 1")
    for _ in range(25):     # for several sweeps, in each of which the row may look delivered
        pg.execute("SELECT outbox.skip_event('webhook', 'crm', %s)", (event_id,))
        wait_webhook(pg, "crm", "dead = 1")
        time.sleep(1.3)
        pg.execute("SELECT outbox.resend('webhook', 'crm', %s)", (event_id,))
        wait_webhook(pg, "crm", "backlog = 1")
        assert kept(source) == [1] and problems(source, "1 s") == {}


def test_messages_have_the_source_s_transaction_also_in_a_replay(source, set_up, receiver):
    pg = set_up({"max_in_flight": 16})
    expected = []
    for count in 1, 1, 40:
        with source.connect(autocommit=False) as session:
            for _ in range(count):
                with session.transaction():     # a savepoint, because the first statement has begun the transaction
                    session.execute(EMIT, (len(expected) + 1, len(expected) + 1, 1))
                    expected.append(session.execute("SELECT pg_current_xact_id()::text").fetchone()[0])
                session.execute("SELECT")
    assert [request.json["transaction_id"] for request in receiver.wait(42)] == expected
    pg.execute("""SELECT outbox.replay('outbox.webhooks', '{"webhook": "crm", "from": "2000-01-01"}')""")
    assert [request.json["transaction_id"] for request in receiver.wait(84)[42:]] == expected


def test_the_second_server_repeats_the_source_s_capture_problems(source, set_up):
    roles.run(source, "ann", """CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t');
                                DROP TRIGGER "!outbox_capture" ON t""")
    pg = set_up()
    wait_until(lambda: problems(pg) == {"source capture": "failing"})
    assert pg.value("SELECT detail FROM outbox.problems()") == "capture disabled: table public.t: a capture trigger is missing"
    assert pg.value("SELECT reasons[1] FROM outbox.health()").startswith("pull ")
    roles.run(source, "ann", "SELECT outbox.track('t')")
    pg.restart()
    wait_until(lambda: problems(pg) == {})


def test_the_configuration_alters_and_ends_a_pull_and_refuses_one_that_would_keep_nothing(source, set_up):
    pg = set_up()
    entry = pull_entry(source.port, keep_for="1 day", max_poll_delay=100)
    del entry["password"]
    entry["connection"]["connect_timeout"] = 7
    assert pg.execute("SELECT action, changed FROM outbox.apply_config(%s)", (json.dumps({"pulls": {"app": entry}}),)) == [
        ("altered", ["connection", "keep_for", "max_poll_delay"])]
    assert pg.value("SELECT outbox.export_config(true) #>> '{pulls, app, password}'") == "hunter2"
    qualified = json.dumps({"pulls": {"public.app": entry}})
    assert pg.execute("SELECT * FROM outbox.apply_config(%s, prune => true)", (qualified,)) == []
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="must be positive"):
        apply_config(pg, pulls={"app": entry | {"keep_for": 0}})
    with pytest.raises(psycopg.errors.DuplicateObject, match="with another connection"):
        apply_config(pg, pulls={"other": pull_entry(source.port, server="app")})
    assert pg.execute("""SELECT action FROM outbox.apply_config('{"pulls": {}}', prune => true)""") == [("dropped",)]
    assert "pulls" not in pg.value("SELECT outbox.export_config()")
    source.execute("REVOKE EXECUTE ON FUNCTION outbox.pull_events FROM relay")
    with pytest.raises(psycopg.errors.FdwError, match=r"(?s)cannot keep pulled rows.*grant_access\('ROLE', 'pull'\)"):
        apply_config(pg, pulls={"other": pull_entry(source.port)})
    source.execute("REVOKE USAGE ON SCHEMA outbox FROM relay")
    with pytest.raises(psycopg.errors.FdwError, match=r"(?s)permission denied.*grant_access\('ROLE', 'pull'\)"):
        apply_config(pg, pulls={"other": pull_entry(source.port)})
    with pytest.raises(psycopg.errors.InvalidParameterValue, match='"connection" is not a valid URL or an object'):
        apply_config(pg, pulls={"other": {"connection": 5432}})


def test_a_file_without_a_destination_starts_no_pull(make_server, source, broker):
    pg = make_server().start().install()
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="no relay or webhook would get"):
        apply_config(pg, pulls={"app": pull_entry(source.port)})
    pg.set(outbox_relay__amqp_url=broker.url())
    pg.restart()
    assert apply_config(pg, pulls={"app": pull_entry(source.port)}) == [("pulls", "app", "created")]


@pytest.mark.parametrize("old_source, old_second", [
    (True, False), *(pytest.param(*pair, marks=pytest.mark.long) for pair in ((False, False), (False, True), (True, True)))])
def test_the_steps_of_1_5_delete_each_row_until_the_pull_is_switched(make_server, receiver, old_source, old_second):
    def deliver(number):
        emit(source, number)
        receiver.wait(number)
        wait_until(lambda: not source.execute("TABLE outbox.event"))

    source = sql_edition.stock_server(make_server)
    source.execute((sql_edition.released_script("1.5") if old_source else sql_edition.SCRIPT) + GRANTS_OF_1_5)
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1")
    current = pg.bin
    pg.bin = releases.programs("1.5") if old_second else current
    pg.start().install()
    steps = f"SELECT outbox.create_webhook('crm', '{receiver.url}'); {STEPS_OF_1_5.format(source.port)}"
    if not old_second:
        with pytest.raises(psycopg.errors.FdwError, match=r'(?s)cannot keep pulled rows.*"keep_for": 0'):
            pg.execute(steps)
        steps = steps.replace("_event')", """_event', '{"keep_for": 0}')""")
    pg.execute(steps)
    deliver(1)

    source.execute(f"{sql_edition.SCRIPT} SELECT outbox.grant_access('relay', 'pull')")
    deliver(2)
    if old_second:
        pg.stop()
        pg.bin = current
        pg.start()
        releases.update(pg)
        assert "still delete each row" in pg.log_text()
    deliver(3)
    deliver(4)
    assert source.value("SELECT pg_relation_size('outbox.sql_edition_kept')") == 0
    assert "pulls" not in pg.value("SELECT outbox.export_config()")

    pg.execute("SELECT outbox.adopt('public.sql_edition_event'), outbox.pause_destination('webhook', 'crm')")
    time.sleep(1.5)
    emit(source, 5)
    wait_kept(source, [5])
    assert list(pg.value("SELECT outbox.export_config()")["pulls"]) == ["sql_edition_event"]
    assert first_arrivals(receiver.accepted()) == in_order(1, 4)
