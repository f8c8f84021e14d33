"""A webhook's backlog is a list of IDs. Its events outlive the log, and only max_retained drops any."""

import time
from contextlib import ExitStack
from statistics import quantiles
from types import SimpleNamespace

import pytest

from harness import sources
from harness.handlers import emit
from harness.memory import PeakMemory
from harness.receiver import alter_webhook, create_webhook, first_arrivals, in_order, quick_receiver, reset, wait_webhook
from harness.waiting import wait_until

LANE = "outbox_relay lane"
# Random text does not compress, so each event takes more than 1 kB.
EMIT_LARGE = """
    SELECT count(outbox.emit('t', jsonb_build_object('n', n, 'text', text), 'thing', '1', workspace_id => %(tenant)s))
      FROM generate_series(1, %(events)s) AS n,
           LATERAL (SELECT string_agg(md5(n || ':' || i || %(tenant)s), '') FROM generate_series(1, 32) AS i) AS random (text)"""


@pytest.fixture
def pg(brokerless):
    return brokerless


def answer_after(seconds):
    return lambda request: time.sleep(seconds) or 200


def stored(pg):
    return pg.value("SELECT count(*) FROM outbox.webhook_delivery")


def kept(pg):
    return pg.value("SELECT count(*) FROM outbox.overflow")


def pause(pg, *names):
    pg.execute("SELECT outbox.pause_destination('webhook', unnest(%s::text[]))", (list(names),))


def resume(pg):
    pg.execute("SELECT outbox.resume_destination('webhook', name) FROM outbox.webhook")


def empty_log(pg):
    pg.set(outbox_relay__retention="1s")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.event") == 0, 60, "the log is truncated")


def test_a_bulk_write_reaches_a_slow_receiver_in_order_without_a_second_copy(pg, receiver):
    receiver.answer = answer_after(0.002)
    create_webhook(pg, receiver, "a")
    emit(pg, 100, 30)
    most_stored = 0
    while len(receiver.accepted()) < 1500:
        most_stored = max(most_stored, stored(pg))
        time.sleep(0.05)
    emit(pg, 100, first=31)     # these must not overtake the deferred ones
    pg.execute("CALL outbox.drain_destination('webhook', 'a')")
    assert first_arrivals(receiver.accepted()) == in_order(100, 31)
    assert len(receiver.requests) == 3100 and most_stored == 0
    wait_webhook(pg, "a", "(backlog, deferred, delivered, dropped) = (0, 0, 3100, 0)")
    assert pg.value("SELECT count(*) FROM outbox.webhook_deferred") == 0


def test_a_blocked_key_holds_up_no_other_whatever_max_backlog(pg, receiver):
    receiver.answer = lambda request: 500 if request.json["entity_id"] == "1" else 200
    create_webhook(pg, receiver, "a", max_backlog=10)
    emit(pg, 1, 2500)
    pg.execute("""SELECT outbox.emit('t', '{"n": 1}', 'thing', '2')""")
    assert first_arrivals(receiver.wait(1, timeout=20)) == {"2": [1]}
    assert pg.value("SELECT count(body) FROM outbox.webhook_delivery") == 0


@pytest.mark.long
def test_an_outage_stops_at_the_limit_of_rows_and_a_probe_that_succeeds_lifts_it(pg, receiver):
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a")
    pause(pg, "a")
    emit(pg, 1, 110_000)
    emit(pg, 4, 1000)       # the probes must take the first events of these keys, not the newest
    wait_webhook(pg, "a", "backlog = 114000", 60)
    resume(pg)
    wait_until(lambda: any(request.json["entity_id"] != "1" for request in receiver.requests), 60, "a probe is sent")
    assert stored(pg) < 102_000
    receiver.answer = lambda request: 500 if request.json["entity_id"] == "1" else 200
    assert first_arrivals(receiver.wait(3000, timeout=90)) == {key: list(range(1, 1001)) for key in "234"}


def test_pulled_rows_are_not_dropped(pg, receiver, make_server):
    source = sources.open_source(make_server())
    sources.prepare(pg, source)
    create_webhook(pg, receiver, "a")
    sources.insert(source, 100, 10)
    sources.adopt(pg)
    assert set(map(tuple, first_arrivals(receiver.wait(1000)).values())) == {tuple(range(1, 11))}


def test_deferred_events_survive_a_crash_and_a_changed_filter(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog=10)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, 10, 50)
    wait_webhook(pg, "a", "(backlog, deferred) = (500, 500)")
    assert pg.execute("SELECT backlog, oldest_pending < now() FROM outbox.destinations WHERE name = 'a'") == [(500, True)]
    assert sources.problems(pg) == {"webhook backlog high": "degraded"}
    pg.execute("""SELECT outbox.alter_webhook('a', '{"event_types": "none"}'), outbox.resume_destination('webhook', 'a')""")
    receiver.wait(100)
    pg.crash()
    pg.start().execute("CALL outbox.drain_destination('webhook', 'a')")
    assert first_arrivals(receiver.accepted()) == in_order(10, 50)


def test_a_transaction_that_commits_late_keeps_its_place_among_deferred_events(pg, receiver):
    create_webhook(pg, receiver, "a", max_in_flight=1)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    with pg.connect(autocommit=False) as late:
        late.execute("""SELECT outbox.emit('t', '{"n": 4}', 'thing', '1')""")
        emit(pg, 1, 3)
        wait_webhook(pg, "a", "backlog = 3")
    emit(pg, 1, first=5)
    wait_webhook(pg, "a", "backlog = 5")
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    assert first_arrivals(receiver.wait(5)) == in_order(1, 5)


@pytest.mark.core
def test_events_outlive_the_log_at_a_webhook_that_is_down_paused_disabled_or_slow(pg, receiver):
    receiver.answer = lambda request: {"/down": reset, "/disabled": 410}.get(request.path, 200)
    names = "down", "paused", "disabled", "slow"
    for name in names:
        create_webhook(pg, receiver, name, max_backlog=2, event_types="t", **({"max_rate": 1} if name == "slow" else {}))
    pause(pg, "paused")
    emit(pg, 10, 19)
    with pg.connect(autocommit=False) as late:
        emit(late, 10, first=20)
    last = pg.value("SELECT event_id FROM outbox.event WHERE event_type = 't' ORDER BY id DESC LIMIT 1")
    empty_log(pg)
    assert kept(pg) == 200 and pg.value("SELECT sum(dropped) FROM outbox.webhooks") == 0
    assert pg.execute("SELECT name, state FROM outbox.trace_event(%s) WHERE kind = 'webhook'", (last,)) == [
        (name, "parked") for name in sorted(names)]
    assert pg.value("SELECT count(*) FROM outbox.trace_entity('thing', '10', max_events => 1) WHERE state = 'parked'") == 4
    assert "holds the most" in pg.value("SELECT detail FROM outbox.problems() WHERE problem = 'webhook backlog high'")
    receiver.answer = lambda request: 200
    alter_webhook(pg, "slow", max_rate=None)
    resume(pg)
    for name in names:
        assert first_arrivals(receiver.wait(200, f"/{name}")) == in_order(10, 20)
    wait_until(lambda: kept(pg) == 0)


def test_dead_letters_beyond_max_backlog_stay_and_keep_only_their_own_events(pg, receiver):
    create_webhook(pg, receiver, "other")
    create_webhook(pg, receiver, "a", max_backlog=1, requests={"t": "PUT /{entity_id}"})
    pause(pg, "a", "other")
    pg.execute("SELECT outbox.emit('t', jsonb_build_object('n', n), 'thing', CASE WHEN mod(n, 6) > 0 THEN n::text END)"
               "  FROM generate_series(1, 20) AS n")       # an event without a path is dead immediately
    empty_log(pg)
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    wait_webhook(pg, "a", "(delivered, dead) = (17, 3)")
    held = "SELECT name, sum(events) FROM outbox.overflow_held JOIN outbox.webhook USING (webhook_id) GROUP BY 1 ORDER BY 1"
    wait_until(lambda: pg.execute(held) == [("a", 3), ("other", 20)])
    resume(pg)
    receiver.wait(20, "/other")
    wait_until(lambda: pg.execute("SELECT payload ->> 'n' FROM outbox.overflow ORDER BY id") == [("6",), ("12",), ("18",)])
    assert pg.execute("SELECT payload::json #> '{payload, n}' FROM outbox.dead_letters ORDER BY event_id") == [(6,), (12,), (18,)]
    pg.execute("SELECT outbox.discard_dead('webhook', 'a', older_than => '0')")
    wait_until(lambda: kept(pg) == 0)
    assert pg.value("SELECT sum(dropped) FROM outbox.webhooks") == 0


def test_an_event_is_skipped_and_resent_after_it_has_left_the_log(pg, receiver):
    create_webhook(pg, receiver, "a")
    pause(pg, "a")
    pg.execute("SELECT outbox.emit('other', '{}') FROM generate_series(1, 3000)")      # the skip takes several steps
    emit(pg, 1, 2)
    event_id = pg.value("""SELECT outbox.emit('t', '{"n": 3}', 'thing', '1', event_id => gen_random_uuid())::text""")
    emit(pg, 1, first=4)
    empty_log(pg)
    assert pg.value("SELECT outbox.skip_event('webhook', 'a', %s)", (event_id,))
    wait_webhook(pg, "a", "(backlog, dead) = (3003, 1)")
    assert pg.execute("SELECT event_id, payload::json #>> '{payload, n}' FROM outbox.dead_letters") == [(event_id, "3")]
    resume(pg)
    receiver.wait(3003)
    pg.execute("SELECT outbox.resend('webhook', 'a', %s)", (event_id,))
    requests = [request for request in receiver.wait(3004) if request.json["event_type"] == "t"]
    assert [(request.json["payload"]["n"], request.headers.get("outbox-late")) for request in requests] == [
        (1, None), (2, None), (4, None), (3, "true")]


def test_an_event_that_the_relay_for_webhooks_had_parked_outlives_the_log(pg, receiver):
    create_webhook(pg, receiver, "a")
    pause(pg, "a")
    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    event_id = pg.value("SELECT outbox.emit('t', '{}')::text")
    pg.execute("SELECT outbox.skip_event('relay', 'outbox.webhooks', %s)", (event_id,))
    pg.execute("SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
    empty_log(pg)
    pg.execute("SELECT outbox.resend('relay', 'outbox.webhooks', %s)", (event_id,))
    wait_webhook(pg, "a", "backlog = 1")
    resume(pg)
    assert receiver.wait(1)[0].headers["webhook-id"] == event_id


def test_max_retained_drops_the_oldest_events_of_the_webhook_that_holds_the_most(pg, receiver):
    events = {"large": 2500, "small": 300, "own": 1500}
    for name, count in events.items():
        create_webhook(pg, receiver, name, workspace_id=name)
        pause(pg, name)
        pg.execute(EMIT_LARGE, {"tenant": name, "events": count})
    first = pg.value("SELECT event_id FROM outbox.event ORDER BY id LIMIT 1")
    empty_log(pg)
    assert kept(pg) == sum(events.values()) and "webhook events soon lost" not in sources.problems(pg)
    alter_webhook(pg, "own", max_retained="2MB")
    assert "webhook events soon lost" in sources.problems(pg)
    pg.set(outbox_relay__max_retained="2MB")
    wait_webhook(pg, "large", "dropped > 0")
    wait_until(lambda: kept(pg) == pg.value("SELECT sum(backlog) FROM outbox.webhooks"))
    dropped = dict(pg.execute("SELECT name, dropped FROM outbox.webhooks"))
    assert 800 < dropped["large"] < 1300 and dropped["small"] == dropped["own"] == 0
    assert pg.execute("SELECT state FROM outbox.trace_event(%s) WHERE name = 'large'", (first,)) == [("dropped",)]
    assert 'webhook "large" drops events' in pg.log_text()
    alter_webhook(pg, "own", max_retained=1)
    wait_webhook(pg, "own", "dropped > 0")
    resume(pg)
    for name, count in events.items():
        wait_webhook(pg, name, f"backlog = 0 AND delivered + dropped = {count}")
        numbers = [request.json["payload"]["n"] for request in receiver.accepted(f"/{name}")]
        assert numbers == list(range(count - len(numbers) + 1, count + 1))
    assert "webhook overflow" in sources.problems(pg)       # ending a pause acknowledges no loss
    resume(pg)
    wait_until(lambda: "webhook overflow" not in sources.problems(pg))


def test_near_max_retained_health_pages_and_a_pull_waits(pg, receiver, make_server):
    source = sources.open_source(make_server())
    sources.prepare(pg, source)
    create_webhook(pg, receiver, "a", max_rate=1, max_retained=1)
    emit(pg, 100, 50)
    wait_until(lambda: sources.problems(pg).get("webhook events soon lost") == "failing")
    sources.insert(source, 1)
    sources.adopt(pg)
    sources.wait_pull(pg, "detail ~ 'critical webhook'", 20)


def test_health_pages_if_the_backlogs_would_fill_the_disk_within_a_day(pg, receiver):
    create_webhook(pg, receiver, "a", workspace_id="a")
    pause(pg, "a")
    pg.execute(EMIT_LARGE, {"tenant": "a", "events": 6000})
    empty_log(pg)
    assert "disk full" not in sources.problems(pg)
    pg.execute("CREATE OR REPLACE FUNCTION outbox.free_disk_space(target regclass) RETURNS bigint RETURN 5000000")
    (severity, detail), = pg.execute("SELECT severity, detail FROM outbox.problems() WHERE problem = 'disk full'")
    assert severity == "failing" and 'webhook "a" holds the most' in detail


@pytest.mark.parametrize("change", [{"body": "payload"}, {"header_templates": {"x-fixed": "{entity_id}"}}, {"transform": "bare"}],
                         ids=["body", "header", "transform"])
def test_a_repair_reaches_the_events_that_wait_and_the_dead_ones(pg, receiver, change):
    receiver.answer = lambda request: 200 if "n" in request.json or "x-fixed" in request.headers else 400
    pg.execute("CREATE FUNCTION bare(event jsonb, destination text) RETURNS jsonb RETURN event -> 'payload'")
    create_webhook(pg, receiver, "a")
    emit(pg, 2, 3)
    dead = wait_until(lambda: pg.value("SELECT min(event_id) FROM outbox.retries"))
    pg.execute("SELECT outbox.skip_event('webhook', 'a', %s)", (dead,))
    wait_webhook(pg, "a", "dead = 1")
    empty_log(pg)
    alter_webhook(pg, "a", **change)
    receiver.wait(5)
    pg.execute("SELECT outbox.resend('webhook', 'a', %s)", (dead,))
    assert receiver.wait(6)[-1].headers["webhook-id"] == dead


def test_a_retry_has_the_same_body_until_its_transform_is_replaced(pg, receiver):
    define = """CREATE OR REPLACE FUNCTION shape(event jsonb, destination text) RETURNS SETOF jsonb LANGUAGE sql AS $$
                SELECT jsonb_build_object('is_good', %s, 'n', event #> '{payload, n}', 'part', part, 'luck', random())
                  FROM generate_series(1, 2) AS part $$"""
    receiver.answer = lambda request: 200 if request.json["is_good"] else 400
    pg.execute(define % "false")
    create_webhook(pg, receiver, "a", transform="shape")
    emit(pg, 1, 2)
    for tries in 1, 2, 3:
        wait_webhook(pg, "a", f"failed >= {tries}")
        pg.execute("SELECT outbox.retry_now('webhook', 'a')")
    wait_webhook(pg, "a", "failed >= 4")
    assert len({(request.headers["webhook-id"], request.body) for request in receiver.requests}) == 1
    pg.execute(define % "true")
    pg.execute("SELECT outbox.retry_now('webhook', 'a')")
    accepted = receiver.wait(4)
    assert [(request.json["n"], request.json["part"]) for request in accepted] == [(1, 1), (1, 2), (2, 1), (2, 2)]
    assert accepted[0].headers["webhook-id"] == receiver.requests[0].headers["webhook-id"]
    assert len({request.headers["webhook-id"] for request in accepted}) == 4


def test_a_dump_has_a_backlog_from_the_overflow_and_the_log_and_a_slow_restore_keeps_it(pg, receiver):
    create_webhook(pg, receiver, "a")
    pause(pg, "a")
    emit(pg, 3, 2)
    empty_log(pg)
    pg.set(outbox_relay__retention="1d")
    emit(pg, 3, 2, first=3)
    wait_webhook(pg, "a", "backlog = 12")
    pg.execute("CREATE DATABASE restored")
    dump, order = pg.directory / "dump", pg.directory / "order"
    pg.run_client("pg_dump", "-Fc", "-f", dump)
    pg.set(outbox_relay__retention="1s")
    entries = pg.run_client("pg_restore", "-l", dump).splitlines()
    for is_last in False, True:     # as pg_restore -j does, which begins with the largest tables
        order.write_text("\n".join(each for each in entries if ("outbox webhook_deferred" in each) == is_last))
        pg.run_client("pg_restore", "--exit-on-error", "-d", "restored", "-L", order, dump)
        time.sleep(0 if is_last else 2)
    with pg.connect(dbname="restored") as restored:
        emit(restored, 3, first=5)
        restored.execute("SELECT outbox.resume_destination('webhook', 'a')")
    assert first_arrivals(receiver.wait(15)) == in_order(3, 5)
    pg.execute("SELECT outbox.drop_webhook('a')")
    assert kept(pg) == 0


def test_a_slice_that_max_retained_has_spared_after_all_keeps_its_events(pg, receiver):
    create_webhook(pg, receiver, "a", workspace_id="a", max_retained=100)
    pause(pg, "a")
    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    pg.set(outbox_relay__retention="1s")
    pg.execute(EMIT_LARGE, {"tenant": "a", "events": 1000})
    wait_until(lambda: pg.execute("SELECT 1 FROM outbox.slice WHERE until IS NOT NULL"))
    with pg.connect(autocommit=False) as reader:
        reader.execute("SELECT FROM outbox.event LIMIT 1")      # the slice is released, but cannot be truncated
        pg.set(outbox_relay__max_retained="1MB")
        wait_until(lambda: pg.execute("SELECT 1 FROM outbox.slice_release WHERE released_at IS NOT NULL"))
        pg.execute("SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
        wait_webhook(pg, "a", "backlog = 1000")
    empty_log(pg)
    assert kept(pg) == 1000


@pytest.mark.long
def test_four_webhooks_recover_from_a_million_events_behind(pg, note, request):
    stack = ExitStack()
    request.addfinalizer(stack.close)
    keys, per_key = 1000, 1000
    names = "down", "paused", "disabled", "slow"
    expected, delays, is_repaired = {f"/{name}": [0] * keys for name in names}, [], False
    size = "SELECT sum(pg_total_relation_size(oid))::int FROM pg_class WHERE relkind = 'r' AND relname ~ '^webhook_(de|overflow)'"

    def check(path, envelope):
        """A duplicate has a number that has arrived before. One that comes too early is never counted."""
        if path == "/healthy":
            delays.append(time.time() - envelope["payload"]["at"])
        elif is_repaired or path == "/slow":
            row = envelope["payload"]["data"]
            expected[path][row["key"]] += row["id"] // keys == expected[path][row["key"]]
        else:
            return 410 if path == "/disabled" else None, 0
        return 200, 0.5 if path == "/slow" and not is_repaired else 0

    def tick():
        pg.execute("SELECT outbox.emit('t', jsonb_build_object('at', extract(epoch FROM clock_timestamp())))")

    def report(phase):
        percentiles = quantiles(delays, n=100)
        note(f"{phase} after {time.monotonic() - began:.0f} s; the healthy webhook: median {percentiles[49] * 1000:.0f} ms,"
             f" p99 {percentiles[98] * 1000:.0f} ms; the webhooks' tables: {pg.value(size) / 2**20:.1f} MB")
        assert percentiles[98] < 1
        delays.clear()

    receiver = SimpleNamespace(url=stack.enter_context(quick_receiver(check)))
    pg.execute("CREATE TABLE item (id int PRIMARY KEY, key int, title text);"
               """ SELECT outbox.track('item', '{"ordering_key": "key"}')""")
    for name in names:
        create_webhook(pg, receiver, name, event_types="item.*")
    create_webhook(pg, receiver, "healthy", event_types="t")
    pause(pg, "paused")
    pg.set(outbox_relay__retention="10s")
    tick()
    size_before, began = pg.value(size), time.monotonic()
    memory = PeakMemory(wait_until(lambda: pg.pids(LANE))[0])
    for first in range(0, keys * per_key, 10_000):
        pg.execute(f"INSERT INTO item SELECT i, mod(i, {keys}), md5(i::text) FROM generate_series({first}, {first + 9999}) AS i")
        tick()
    wait_until(lambda: tick() or not pg.execute("SELECT 1 FROM outbox.event WHERE event_type <> 't' LIMIT 1"), 300, interval=0.2)
    assert pg.value("SELECT sum(cardinality(ids)) FROM outbox.webhook_overflow") == keys * per_key
    report("the log was truncated")
    is_repaired = True
    resume(pg)
    backlog = "SELECT sum(backlog) FROM outbox.webhooks WHERE name <> 'healthy'"
    wait_until(lambda: tick() or pg.value(backlog) == 0, 1800, interval=0.2)
    assert expected == {f"/{name}": [per_key] * keys for name in names}
    wait_until(lambda: tick() or pg.value(size) < size_before + 2**20, 120, interval=0.2)
    report(f"{len(names)} x {keys * per_key} events had arrived in order")
    peak = memory.finish() // 2**20
    note(f"the tables had {size_before / 2**20:.1f} MB at the start; peak memory of the lane {peak} MB")
    assert peak < 200 and pg.value("SELECT sum(dropped) FROM outbox.webhooks") == 0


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
    create_webhook(pg, receiver, "bulk", event_types="item.*")
    create_webhook(pg, receiver, "other", event_types="t")
    pg.execute("UPDATE item SET changed = true")
    peaks, began = [], time.monotonic()
    for quarter in range(1, 5):
        lane = wait_until(lambda: pg.pids(LANE))[0]
        memory = PeakMemory(lane)
        while sum(expected.values()) < quarter * keys * per_key // 4:
            assert time.monotonic() < began + 1800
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

    pg.execute("SELECT outbox.create_webhook('w' || i, %s, jsonb_build_object('workspace_id', i::text))"
               "  FROM generate_series(1, 1000) AS i", (receiver.url,))
    for per_endpoint in 30, 120:
        events = 1000 * per_endpoint
        receiver.requests.clear()
        pg.execute("SELECT outbox.pause_destination('webhook', name) FROM outbox.webhook")
        pg.execute("SELECT count(outbox.emit('t', '{}', workspace_id => (1 + mod(i, 1000))::text))"
                   "  FROM generate_series(1, %s) AS i", (events,))
        wait_until(lambda: pg.value("SELECT sum(deferred) FROM outbox.webhooks") == events, 120)
        before, began = rows_read(), time.monotonic()
        pg.execute("SELECT outbox.resume_destination('webhook', name) FROM outbox.webhook")
        wait_until(lambda: pg.value("SELECT sum(backlog) FROM outbox.webhooks") == 0, 600, interval=0.5)
        seconds, read = time.monotonic() - began, rows_read() - before
        note(f"{events} events in {seconds:.1f} s; {read} rows of the log were read")
        assert len({request.headers["webhook-id"] for request in receiver.requests}) == events
        assert read < 3 * events
