"""Events that a webhook has no room for wait in the log, and are lost only when its retention removes them."""

import time
from statistics import quantiles

import pytest

from harness import roles, sources
from harness.handlers import emit
from harness.memory import PeakMemory
from harness.receiver import create_webhook, first_arrivals, in_order, wait_webhook
from harness.waiting import wait_until

LANE = "outbox_relay lane"


@pytest.fixture
def pg(brokerless):
    return brokerless


def answer_after(seconds):
    return lambda request: time.sleep(seconds) or 200


def stored(pg):
    return pg.value("SELECT count(*) FROM outbox.webhook_delivery")


def test_a_bulk_write_reaches_a_slow_receiver_whole_and_in_order(pg, receiver):
    receiver.answer = answer_after(0.002)
    create_webhook(pg, receiver, "a", max_backlog=200)
    emit(pg, 100, 30)
    most_stored = 0
    while len(receiver.accepted()) < 1500:
        most_stored = max(most_stored, stored(pg))
        assert pg.value("SELECT dropped FROM outbox.webhooks") == 0
        time.sleep(0.05)
    emit(pg, 100, first=31)     # these must not overtake the deferred ones
    pg.execute("CALL outbox.drain_destination('webhook', 'a')")
    assert first_arrivals(receiver.accepted()) == in_order(100, 31)
    assert len(receiver.requests) == 3100 and most_stored <= 200
    wait_webhook(pg, "a", "(backlog, deferred, delivered, dropped) = (0, 0, 3100, 0)")
    assert pg.value("SELECT count(*) FROM outbox.webhook_deferred") == 0


def test_pulled_rows_are_not_dropped(pg, receiver, make_server):
    source = sources.open_source(make_server())
    sources.prepare(pg, source)
    create_webhook(pg, receiver, "a", max_backlog=50)
    sources.insert(source, 100, 10)
    sources.adopt(pg)
    assert set(map(tuple, first_arrivals(receiver.wait(1000)).values())) == {tuple(range(1, 11))}


@pytest.mark.core
def test_deferred_events_survive_a_crash_and_a_changed_filter(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog=10)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, 10, 50)
    wait_webhook(pg, "a", "(backlog, deferred) = (500, 490)")
    assert pg.execute("SELECT backlog, oldest_pending < now() FROM outbox.destinations WHERE name = 'a'") == [(500, True)]
    assert sources.problems(pg) == {"webhook backlog high": "degraded"}
    pg.execute("""SELECT outbox.alter_webhook('a', '{"event_types": "none"}'), outbox.resume_destination('webhook', 'a')""")
    receiver.wait(100)
    pg.crash()
    pg.start().execute("CALL outbox.drain_destination('webhook', 'a')")
    assert first_arrivals(receiver.accepted()) == in_order(10, 50)


def test_a_transaction_that_commits_late_keeps_its_place_among_deferred_events(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog=1, max_in_flight=1)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    with pg.connect(autocommit=False) as late:
        late.execute("""SELECT outbox.emit('t', '{"n": 4}', 'thing', '1')""")
        emit(pg, 1, 3)
        wait_webhook(pg, "a", "backlog = 3")
    emit(pg, 1, first=5)
    wait_webhook(pg, "a", "backlog = 5")
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    assert first_arrivals(receiver.wait(5)) == in_order(1, 5)


@pytest.mark.parametrize("options, status", [({"workspace_id": "w", "max_rate": 1}, 200), ({"critical": True}, 410)],
                         ids=["slow tenant", "dead"])
def test_the_log_is_not_held_beyond_its_retention_and_the_loss_is_announced(pg, receiver, options, status):
    receiver.answer = lambda request: status
    create_webhook(pg, receiver, "a", max_backlog=2, event_types="t", **options)
    pg.set(outbox_relay__retention="4s")
    last = pg.execute("SELECT outbox.emit('t', '{}', workspace_id => 'w') FROM generate_series(1, 100)")[-1][0]
    wait_until(lambda: "webhook events soon lost" in sources.problems(pg), 10)
    assert pg.value("SELECT dropped FROM outbox.webhooks") == 0
    wait_webhook(pg, "a", "deferred = 0 AND dropped > 50 AND delivered + backlog + dropped = 100")
    assert "webhook overflow" in sources.problems(pg)
    assert pg.execute("SELECT state FROM outbox.trace_event(%s) WHERE name = 'a'", (last,)) == [("dropped",)]
    wait_until(lambda: 'webhook "a" drops events' in pg.log_text())


def test_a_critical_webhook_that_delivers_holds_the_log(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog=2, max_rate=1)
    pg.set(outbox_relay__retention="1s")
    emit(pg, 10, 10)
    wait_until(lambda: pg.value("""SELECT count(*) FROM outbox.slices WHERE kept_by = ARRAY['webhook "a"']"""), 30)
    assert "webhook events soon lost" not in sources.problems(pg)
    pg.execute("""SELECT outbox.alter_webhook('a', '{"max_rate": null}')""")
    assert first_arrivals(receiver.wait(100)) == in_order(10, 10)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 0, 30)


def test_near_max_retained_health_warns_and_a_pull_waits(pg, receiver, make_server):
    source = sources.open_source(make_server())
    sources.prepare(pg, source)
    create_webhook(pg, receiver, "a", max_backlog=2, max_rate=1)
    emit(pg, 100, 300)
    wait_webhook(pg, "a", "deferred > 29000")
    pg.set(outbox_relay__max_retained=f"{pg.value('SELECT ceil(outbox.log_size() / 2 ^ 20)::int + 1')}MB")
    wait_until(lambda: sources.problems(pg).get("webhook events soon lost") == "failing")
    sources.insert(source, 1)
    sources.adopt(pg)
    sources.wait_pull(pg, "detail ~ 'critical webhook'", 20)
    assert "has deferred events" in roles.warnings(pg, "postgres", "SELECT outbox.pause_destination('webhook', 'a')")[0]


def test_a_restored_webhook_reports_the_deferred_events_that_the_dump_lacks(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog=2)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, 1, 5)
    wait_webhook(pg, "a", "deferred = 3")
    pg.execute("CREATE DATABASE restored")
    dump = pg.directory / "dump.sql"
    pg.run_client("pg_dump", "-f", dump)
    pg.psql("-f", dump, dbname="restored")
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')", dbname="restored")
    wait_until(lambda: pg.execute("SELECT delivered, backlog, dropped FROM outbox.webhooks", dbname="restored") == [(2, 0, 3)])


@pytest.mark.long
def test_a_million_updates_arrive_through_three_kills(pg, receiver, note):
    keys, per_key = 1000, 1000
    expected, pings = dict.fromkeys(range(keys), 0), []

    def check(request):
        """Keeps no request. A duplicate has a number that has arrived before."""
        receiver.requests.clear()
        if request.path == "/other":
            pings.append(request.at - request.json["payload"]["at"])
        elif (row := request.json["payload"]["data"])["id"] // keys == expected[row["key"]]:
            expected[row["key"]] += 1
        return 200

    receiver.answer = check
    pg.execute("CREATE TABLE item (id int PRIMARY KEY, key int, changed boolean);"
               f" INSERT INTO item SELECT i, mod(i, {keys}) FROM generate_series(0, {keys * per_key - 1}) AS i;"
               """ SELECT outbox.track('item', '{"ordering_key": "key"}')""")
    create_webhook(pg, receiver, "bulk", max_backlog=1000, event_types="item.*")
    create_webhook(pg, receiver, "other", event_types="t")
    pg.execute("UPDATE item SET changed = true")
    peaks, began = [], time.monotonic()
    for quarter in range(1, 5):
        lane = wait_until(lambda: pg.pids(LANE))[0]
        memory = PeakMemory(lane)
        while sum(expected.values()) < quarter * keys * per_key // 4:
            assert time.monotonic() < began + 1800 and stored(pg) <= 1010
            pg.execute("SELECT outbox.emit('t', jsonb_build_object('at', %s::float8))", (time.time(),))
            time.sleep(0.1)
        peaks.append(memory.finish() // 2**20)
        if quarter < 4:
            pg.kill(lane)
    wait_webhook(pg, "bulk", "(backlog, dropped) = (0, 0)")
    percentiles = quantiles(pings, n=100)
    note(f"{sum(expected.values())} events in order in {time.monotonic() - began:.0f} s; peak memory of each lane {peaks} MB;"
         f" the other endpoint: median {percentiles[49] * 1000:.0f} ms, p99 {percentiles[98] * 1000:.0f} ms")
    assert max(peaks) < 100


@pytest.mark.long
def test_a_thousand_endpoints_catch_up_with_one_read_per_event(pg, receiver, note):
    def rows_read():
        pg.restart()    # the workers report their statistics
        return pg.value("SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_user_tables WHERE relname ~ '^event_[0-9]+$'")

    pg.execute("SELECT outbox.create_webhook('w' || i, %s, jsonb_build_object('workspace_id', i::text, 'max_backlog', 10))"
               "  FROM generate_series(1, 1000) AS i", (receiver.url,))
    for per_endpoint in 30, 120:
        events = 1000 * per_endpoint
        receiver.requests.clear()
        pg.execute("SELECT outbox.pause_destination('webhook', name) FROM outbox.webhook")
        pg.execute("SELECT count(outbox.emit('t', '{}', workspace_id => (1 + mod(i, 1000))::text))"
                   "  FROM generate_series(1, %s) AS i", (events,))
        wait_until(lambda: pg.value("SELECT sum(deferred) FROM outbox.webhooks") == events - 10_000, 120)
        before, began = rows_read(), time.monotonic()
        pg.execute("SELECT outbox.resume_destination('webhook', name) FROM outbox.webhook")
        wait_until(lambda: pg.value("SELECT sum(backlog) FROM outbox.webhooks") == 0, 600, interval=0.5)
        seconds, read = time.monotonic() - began, rows_read() - before
        note(f"{events} events in {seconds:.1f} s; {read} rows of the log were read")
        assert len({request.headers["webhook-id"] for request in receiver.requests}) == events
        assert read < 3 * events
