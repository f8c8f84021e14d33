"""The workers, on a server whose every process discards its caches."""

import json
from contextlib import closing

import pytest

from harness import citus, clients, handlers, sql_edition
from harness.destinations import Redis
from harness.receiver import create_webhook, first_arrivals, in_order, wait_webhook
from harness.waiting import wait_until

SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY);
    CREATE TABLE copy (id int PRIMARY KEY);
    INSERT INTO t VALUES (1);
    SELECT outbox.track('t', '{"enrich": {"n": "1"}}'), outbox.track('copy', '{"coalesce": true, "enrich": {"n": "2"}}');
    CREATE FUNCTION handle(event jsonb) RETURNS void LANGUAGE sql
        AS $$ INSERT INTO public.copy VALUES ((event ->> 'entity_id')::int) $$;
    CREATE FUNCTION shape(event jsonb, text) RETURNS jsonb LANGUAGE sql AS $$ SELECT event #> '{payload,data}' $$;
    SELECT outbox.create_relay('h', '{"handler": "public.handle", "entities": ["t"], "handler_timeout": 60000}');
"""


def test_a_backfill_reaches_a_handler_whose_write_reaches_a_webhook(brokerless, receiver):
    brokerless.execute(SCHEMA)
    create_webhook(brokerless, receiver, "w", event_types=["copy.*"], transform="public.shape", transform_timeout=5000,
                   max_backlog=1)
    with brokerless.connect(options="-c debug_discard_caches=0") as session:
        brokerless.set(debug_discard_caches=1, autovacuum="off")
        session.execute("""SELECT outbox.backfill('t', '{"relay": "h"}')""")
    wait_until(receiver.accepted, 300, "the webhook gets the handler's event")
    assert [request.json for request in receiver.accepted()] == [{"id": 1, "n": 2}]


def resume_with_discarded_caches(pg, kind, name):
    with pg.connect(options="-c debug_discard_caches=0") as session:
        pg.set(debug_discard_caches=1, autovacuum="off")
        session.execute("SELECT outbox.resume_destination(%s, %s)", (kind, name))


@pytest.mark.long
def test_a_busy_key_reaches_redis_in_a_run(brokerless, workdir):
    with closing(Redis(workdir)) as redis:
        redis.attach(brokerless)
        brokerless.execute("SELECT outbox.pause_destination('relay', 'r')")
        wait_until(lambda: brokerless.value("SELECT state = 'paused' FROM outbox.destinations"))
        handlers.emit(brokerless, keys=1, per_key=30)
        resume_with_discarded_caches(brokerless, "relay", "r")
        wait_until(lambda: redis.client.xlen(redis.route) >= 30, 300, "Redis has the events")
        assert [json.loads(record.body)["payload"]["n"] for record in redis.read(redis.route)] == [*range(1, 31)]
        assert "cmdstat_exec" in redis.client.info("commandstats")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_mirror_replaces_a_failed_event_and_orders_a_truncate(brokerless, receiver, discarding):
    brokerless.execute("""CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY);
                          SELECT outbox.track('t'), outbox.track('u')""")
    receiver.answer = lambda request: 400 if request.json["event_type"] == "t.created" else 200
    create_webhook(brokerless, receiver, "w", mirror=True, retry_schedule=[3600])
    session = discarding("INSERT INTO t VALUES (1)")
    wait_webhook(brokerless, "w", "failed = 1")
    brokerless.execute("SELECT outbox.pause_destination('webhook', 'w')")
    hints = []
    session.add_notice_handler(lambda notice: hints.append(notice.message_hint))
    session.execute("ALTER TABLE t ADD n int DEFAULT 1; DELETE FROM t; TRUNCATE u; INSERT INTO u VALUES (1)")
    assert hints == ["Afterwards, send the rows with outbox.backfill()."]
    resume_with_discarded_caches(brokerless, "webhook", "w")
    types = [request.json["event_type"] for request in receiver.wait(3, timeout=800)]
    assert [each for each in types if each != "t.deleted"] == ["u.truncated", "u.created"]


@pytest.mark.long
def test_a_webhook_catches_up_from_the_overflow_and_the_log(brokerless, receiver):
    create_webhook(brokerless, receiver, "w")
    brokerless.execute("SELECT outbox.pause_destination('webhook', 'w')")
    handlers.emit(brokerless, keys=2)
    brokerless.set(outbox_relay__retention="1s")
    wait_until(lambda: brokerless.value("SELECT count(*) FROM outbox.event") == 0)
    brokerless.set(outbox_relay__retention="1d")
    handlers.emit(brokerless, keys=2, first=2)
    wait_webhook(brokerless, "w", "deferred = 4")
    resume_with_discarded_caches(brokerless, "webhook", "w")
    assert first_arrivals(receiver.wait(4, timeout=300)) == in_order(2, 2)


@pytest.mark.long
def test_an_event_overtakes_a_bulk_write(brokerless, receiver):
    create_webhook(brokerless, receiver, "w", event_types="later")
    brokerless.set(outbox_relay__batch_size=1)
    brokerless.execute("SELECT count(outbox.emit('bulk', '{}', 'thing', i::text)) FROM generate_series(1, 50000) AS i")
    wait_until(lambda: brokerless.execute("SELECT 1 FROM outbox.progress WHERE upper IS NOT NULL"))
    with brokerless.connect(options="-c debug_discard_caches=0") as session:
        brokerless.set(debug_discard_caches=1, autovacuum="off")
        session.execute("SELECT outbox.emit('later', '{}')")
        receiver.wait(1, timeout=300)
        assert session.execute("SELECT max(settled) < 50000 FROM outbox.progress").fetchone() == (True,)


@pytest.mark.long
def test_a_webhook_with_a_token_sends_a_batch_to_a_path(brokerless, receiver):
    receiver.answer = lambda request: (200, {}, b'{"access_token": "t"}')
    # The lane starts first. After a minute, the keeper records the history, and then starts no worker for minutes.
    create_webhook(brokerless, receiver, "first", event_types="first")
    brokerless.execute("SELECT outbox.emit('first', '{}')")
    receiver.wait(1)
    brokerless.set(debug_discard_caches=1, autovacuum="off")
    create_webhook(brokerless, receiver, "w", body="batch", requests={"t": "PUT /{entity_id}"},
                   auth={"token_url": receiver.url, "client_id": "a", "client_secret": "b"})
    handlers.emit(brokerless, keys=1, per_key=2)
    request, = receiver.wait(1, "/w/1", timeout=300)
    assert (len(request.json), request.headers["authorization"]) == (2, "Bearer t")


@pytest.mark.parametrize("rolls_back", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_client_receives_fails_and_acknowledges(brokerless, rolls_back):
    clients.create_relay(brokerless)
    handlers.emit(brokerless, keys=2, per_key=2)
    with clients.client(brokerless) as client:
        brokerless.set(debug_discard_caches=1, autovacuum="off")
        if rolls_back:
            assert len(client.receive(2)) == 2
            client.session.rollback()       # the keeper records the search
        assert client.receive(clause="WHERE id > 0 ORDER BY id") == [("1", 1), ("2", 1)]
        client.ack_events([0], failed=1)
        assert sorted(client.take(3)) == [("1", 2), ("2", 1), ("2", 2)]


@pytest.mark.long
@pytest.mark.server(bound=False)
def test_a_filter_removes_the_parked_events_of_a_lane_and_a_consumer(stage):
    def wait_parked(count):
        wait_until(lambda: session.execute("TABLE outbox.parked").rowcount == count, 600, interval=0.5)

    clients.create_relay(stage.pg)
    handlers.emit(stage.pg, keys=1)
    with clients.client(stage.pg) as client, stage.pg.connect(options="-c debug_discard_caches=0") as session:
        client.receive()
        client.fail(0)
        wait_parked(2)
        stage.pg.set(debug_discard_caches=1, autovacuum="off")
        stage.pg.execute("SELECT outbox.declare_queue('default', %s, %s)",
                         (stage.queue, '{"binding_keys": "a", "dead_letters": false}'))
        stage.pg.execute("""SELECT outbox.alter_relay(name, '{"event_types": "a"}') FROM outbox.relay""")
        wait_parked(0)


def test_an_event_is_scheduled_replaced_and_released(brokerless):
    brokerless.set(debug_discard_caches=1, autovacuum="off")
    brokerless.execute("SELECT outbox.schedule(key, now(), 't', to_jsonb(n))"
                       " FROM unnest('{a, a, b}'::text[]) WITH ORDINALITY AS k (key, n);"
                       " SELECT outbox.unschedule('b'), outbox.unschedule('c'); UPDATE outbox.scheduled SET deliver_at = now()")
    assert wait_until(lambda: brokerless.execute("SELECT payload FROM outbox.event"), 300) == [(2,)]


@pytest.mark.long
def test_the_keeper_records_the_history(brokerless, receiver):
    create_webhook(brokerless, receiver, "w")
    with brokerless.connect(options="-c debug_discard_caches=0") as session:
        brokerless.set(debug_discard_caches=1, autovacuum="off")
        wait_until(lambda: session.execute("SELECT 1 FROM outbox.sample").fetchone(), 1200, interval=1)


def test_a_rule_is_checked_against_the_catalog_of_citus(brokerless):
    with brokerless.connect() as session:
        session.execute(f"{citus.IMITATION}; SET debug_discard_caches = 1")
        assert session.execute("SELECT outbox.track('t') #> '{verbs,truncate}'").fetchone() == (None,)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_pull_reads_keeps_and_releases_rows(brokerless, make_server):
    def rows():
        return source.value("SELECT (SELECT count(*) FROM outbox.event) + (SELECT count(*) FROM outbox.sql_edition_kept)")

    source = sql_edition.install(sql_edition.stock_server(make_server))
    source.execute(f"SELECT outbox.emit('kept', '1'); {sql_edition.KEEP_EVENTS}")
    source.execute("SELECT outbox.emit('pending', '2')")
    brokerless.execute(f"{sql_edition.DESTINATION}, outbox.emit('first', '0')")
    wait_until(lambda: brokerless.pids("outbox_relay lane"))        # the keeper would take many minutes to start it later
    with source.connect(autocommit=False) as other_puller:
        other_puller.execute("SELECT pg_advisory_xact_lock(1868722040, 'outbox.sql_edition_event'::regclass::int)")
        sql_edition.pull(brokerless, source)
        wait_until(lambda: brokerless.value("SELECT state = 'waiting for lease' FROM outbox.pull_stats()"))
        brokerless.set(debug_discard_caches=1, autovacuum="off")
    wait_until(lambda: rows() == 0, 800, "the pull has released both rows")
    with brokerless.connect(options="-c debug_discard_caches=0") as session:
        assert session.execute("SELECT event_type FROM outbox.event ORDER BY id").fetchall() == [
            ("first",), ("kept",), ("pending",)]
