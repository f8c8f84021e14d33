"""Every kind of destination in every situation of failure, with default options, and with a restart or turn in the middle.

A situation is a script for one destination. All kinds follow it at once on one server, and each is judged separately.
This prints the whole matrix:

    cd test && /usr/bin/python3 -m pytest faults/failure_matrix.py -m '' -n 3
"""

import os
import re
import time
from functools import partial

import pytest

from harness.breakable import KINDS, MAIN, NAME, OTHER, BatchWebhook, Inbox, Kafka, RabbitMQ, Redis, Webhook
from harness.lockstep import DISTURBANCES
from harness.situations import (DAY, HOUR, MINUTE, alter, assert_no_faults, expect_health, expect_order, health, keys,
                                require_arrival, run_situation, wait_first_failure, within)
from harness.waiting import wait_until

LATE = 6 * MINUTE       # for outbox.health()
STEPS_A_DAY = 30        # each allows one retry, and an event has 20 attempts
RECOVERY = 90
QUEUE_TTL = 15          # real seconds, because the broker's clock does not move


def advance(world, it, seconds, failing_key):
    """A worker waits for its next retry by the steady clock. It looks at the wall clock again when it parks an event."""
    world.advance(seconds)
    it.emit([failing_key])


# The situations

def one_bad_event(world, it):
    """It dies alone, its key then goes on, and nobody is paged. A webhook retries it for over three days."""
    def is_settled():
        backlog, dead = it.execute("SELECT sum(backlog), sum(dead) FROM outbox.destinations")[0]
        return backlog == (0 if dead else 1 + sum(key == "bad 0" for key, _ in it.good))

    it.emit(["good 0", "bad 0", "bad 0", "good 1"])
    wait_first_failure(it)
    for step in range(50):
        require_arrival(it, it.emit(keys("good", 2)), "good events")
        # A good event that is pending while the clock jumps would be late.
        wait_until(is_settled, MINUTE, "only the bad event's key waits", interval=0.15)
        if step % 4 == 1:
            status, reasons = health(it)
            if status == "failing":
                raise AssertionError(f"one bad event pages: {reasons}")
        if step == 4:
            world.disturb()
        if step >= 4 and it.dead():
            break
        failures = it.failures()
        advance(world, it, LATE if step < 4 else 6 * HOUR, "bad 0")
        within(0.5, lambda: it.failures() > failures or it.dead())
    it.expect(it.dead() == 1, f"{it.dead()} events died instead of one")
    require_arrival(it, it.good, "good events", 10)
    expect_health(it, "after its death", ["degraded"], it.event_cause)


def a_run_of_bad_events(world, it):
    """1,000 of them hold back no good event for over a minute, neither at first nor when all their retries are due."""
    it.emit(keys("bad", 1000))
    wait_first_failure(it)
    world.disturb()
    require_arrival(it, it.emit(keys("good", 5) * 3), "good events behind the run")
    advance(world, it, LATE, "bad 0")
    require_arrival(it, it.emit(keys("good", 100)), "good events beside the retries")
    expect_health(it, "once they are late", ["degraded", "failing"], it.event_cause)


def slow_failures(world, it):
    """Twenty keys each fail after a second. A healthy key waits for at most five of those failures."""
    def expect_short_wait(when):
        event, = it.emit([f"good {when}"])
        before = it.slow_failures()
        wait_until(lambda: event in it.arrived() or it.slow_failures() - before > 20, MINUTE, f"a healthy key arrives {when}")
        waited = it.slow_failures() - before
        it.expect(waited <= 5, f"{when}, a healthy key waited for {waited if waited <= 20 else 'over 20'} failures")

    it.emit(keys("slow", 20))
    wait_first_failure(it)
    expect_short_wait("at first")
    world.disturb()
    expect_short_wait("later")
    advance(world, it, LATE, "slow 0")
    expect_short_wait("with all retries due")
    it.expect(not it.dead(), "an event died early")
    expect_health(it, "once they are late", ["degraded", "failing"], it.event_cause)


def an_outage(world, it, key_count=5, meanwhile=lambda: None, at_last=lambda: None):
    """For a day, every try fails with an ordinary error."""
    def pass_time(seconds, steps):
        for _ in range(steps):
            failures = it.failures()
            advance(world, it, seconds // steps, "key 0")
            meanwhile()
            within(1, lambda: it.failures() > failures)

    def expect_few_tries(when, new_keys):
        world.meet()
        began, before = world.now(), it.failures()
        world.disturb()
        it.emit(new_keys)
        time.sleep(3)
        tries, seconds = it.failures() - before, world.now() - began
        it.expect(tries <= seconds + 2, f"{when}, it got {tries} tries in {seconds:.0f} s")     # one more at each end

    it.set_outage(True)
    it.emit(keys("key", key_count) * 3)
    wait_first_failure(it)
    expect_health(it, "at first", ["degraded"], it.outage_cause)
    pass_time(MINUTE, 3)
    expect_few_tries("after a minute", [])
    pass_time(LATE, 1)
    expect_health(it, "once events are late", ["failing"], it.outage_cause)
    pass_time(DAY, STEPS_A_DAY)
    expect_few_tries("after a day", keys("new", 50))
    expect_health(it, "after a day", ["failing"], it.outage_cause)
    at_last()
    if dead := it.dead():
        raise AssertionError(f"{dead} events died")
    recover(world, it)


def recover(world, it, real_seconds=0):
    """The first minute is skipped. The real seconds that remain are too few for these events at the pace of probes."""
    world.meet()
    it.set_outage(False)
    it.repair()
    deadline = world.now() + RECOVERY
    time.sleep(real_seconds)    # of that minute
    advance(world, it, MINUTE - real_seconds, "key 0")
    require_arrival(it, it.good, "events of the outage", deadline - world.now())
    require_arrival(it, it.emit(keys("key", 200)), "events after the outage", deadline - world.now())
    expect_health(it, "after the outage", ["ok"])


def an_outage_of_one_route(world, it):
    """The successes of another route neither wait for it, nor put the blame on its events."""
    an_outage(world, it, meanwhile=lambda: require_arrival(it, it.emit(keys("good", 3), OTHER), "events of the other route", 20))


def an_outage_beyond_ttl_and_retention(world, it):
    """Events of many keys outlast the place where they came from."""
    def outlast():
        time.sleep(QUEUE_TTL)
        wait_until(lambda: not it.execute("SELECT FROM outbox.event WHERE entity_id = 'first'")
                   or it.value("SELECT sum(backlog) FROM outbox.stats()"), MINUTE, "only a backlog keeps events in the log")

    if isinstance(it, Inbox):
        it.expiration = str(QUEUE_TTL * 1000)
    an_outage(world, it, key_count=200, at_last=outlast)


def a_failed_import_beyond_max_parked(world, it):
    """large_failures.py has its real size. Most of these events are only on disk, whole keys as well as the ends of keys."""
    alter(it, max_parked=40)
    it.doomed_by = "tenant"
    it.emit(keys("doomed", 1200) + keys("doomed", 5) * 40)
    wait_first_failure(it)
    require_arrival(it, it.emit(keys("good", 5) * 3), "good events behind the import", 20)
    it.emit(keys("doomed", 1250))
    world.disturb()
    require_arrival(it, it.emit(keys("good", 50)), "good events behind the second import", 20)
    it.emit(keys("doomed", 20))
    world.meet()
    it.repair()
    advance(world, it, LATE, "key 0")
    require_arrival(it, it.good, "events of the import", 3 * MINUTE)
    it.expect(not it.dead(), "events died")
    surplus = it.execute("SELECT problem FROM outbox.verify(%s, until => now() + '2 min') WHERE problem IS NOT NULL", NAME)
    it.expect(not surplus, f"the counts differ from the log: {surplus}")


# The partial failures

def use_lanes(it, lanes):
    if lanes > 1:
        alter(it, lanes=lanes)
        wait_until(lambda: it.value("SELECT count(*) FROM outbox.stats() WHERE state = 'idle'") == lanes, MINUTE, "it has lanes")


def advance_quietly(world, it, seconds, failing_key):
    """Less than a real minute has passed since the last call. A hint may follow each message of the server log."""
    lines = len(re.findall(rf" {it.database} (?:WARNING|LOG): +outbox_relay: (?:relay|inbox|webhook) .*(?:event|fail|recover)",
                           it.pg.log_text()))
    it.expect(2 * (lines - it.logged) <= 10, "it has logged over ten lines in a minute")
    it.logged = lines
    advance(world, it, seconds, failing_key)


def nine_in_ten_fail(world, it, by, is_busy):
    """For over an hour. A busy route has new keys, and a quiet one keeps writing the same nine."""
    it.doomed_by = by
    for step in range(24):
        failures = it.failures()
        it.emit(keys(f"doomed {step * is_busy}", 9 if step % 4 or not is_busy else 90))
        good = it.emit(keys(f"good {step}", 1 if step % 4 or not is_busy else 10))
        require_arrival(it, good, "good events")
        within(0.5, lambda: it.failures() > failures)
        if step in (2, 23):
            expect_health(it, "once they are late" if step == 2 else "after an hour", ["failing"])
        if step == 4:
            world.disturb()
        advance_quietly(world, it, LATE, "doomed 0 0")
    if dead := it.dead():
        raise AssertionError(f"{dead} events died")
    time.sleep(2)       # a probe that the last jump has started must not fail after the next one
    recover(world, it)


def half_of_all_tries_fail(world, it, is_busy):
    """For five minutes."""
    for step in range(15):
        for toss in range(5):
            it.fail_at_random()
            if is_busy or toss == 0:
                it.emit(keys("key", 10) if is_busy else [f"key {step % 4}"])
            time.sleep(0.2)
        if step == 4:
            world.disturb()
        advance_quietly(world, it, 20, "key 0")
    it.expect(it.failures(), "no try has failed")
    recover(world, it, real_seconds=10)     # librdkafka repeats a denial until it refreshes the topic, by the steady clock


def one_tenant_fails(world, it, is_busy):
    """For a day, and at night its keys arrive faster than probes. PartialFailureModelTest has all 86,400 of its events."""
    def work(hours):
        for hour in hours:
            good = it.emit(key for n in range(10 if is_busy else 1) for key in [f"doomed {hour} {n}", *keys(f"good {hour} {n}", 8)])
            require_arrival(it, [event for event in good if event[0].startswith("good")], "events of the others")
            # A real hour leaves time to try each key. One that stayed untried for the jump would be late in its own right.
            within(20, lambda: not it.execute("SELECT FROM outbox.parked GROUP BY key_hash HAVING bool_and(reason = 'waiting')"))
            # Kafka and Redis can only deny a whole topic or stream. That pages, like all unroutable events of several keys.
            if hour % 3 == 2 and not isinstance(it, (Kafka, Redis)):
                expect_health(it, "while most events succeed", ["degraded"])
            advance_quietly(world, it, HOUR, "doomed 0 0")

    def write_at_night(key):
        def has_arrived():
            it.emit([f"doomed {time.time()}"])
            return event in it.arrived()

        event, *_ = it.emit([key, *keys(f"doomed after {key}", 3)])
        it.expect(within(MINUTE, has_arrived, interval=0.25), f"at night, {key!r} has waited for over a minute")

    it.doomed_by = "tenant"
    work(range(12))
    for hour in range(12, 18):
        it.emit(keys(f"doomed {hour}", 3))
        time.sleep(1)
        advance_quietly(world, it, HOUR, "doomed 0 0")
    world.disturb()
    write_at_night("a new key")
    world.meet()
    require_arrival(it, it.emit(keys("good", 500)), "events of the morning")
    work(range(18, 24))


PACES = {"busy": True, "quiet": False}
PARTIAL_FAILURES = {
    **{f"nine in ten fail {how}, {pace}": partial(nine_in_ten_fail, by=by, is_busy=PACES[pace])
       for how, by in [("by type", "type"), ("by tenant", "tenant"), ("at random", "nothing")] for pace in PACES},
    **{f"half of all tries fail, {pace}": partial(half_of_all_tries_fail, is_busy=PACES[pace]) for pace in PACES},
    **{f"one tenant fails, {pace}": partial(one_tenant_fails, is_busy=PACES[pace]) for pace in PACES}}
SITUATIONS = [one_bad_event, a_run_of_bad_events, slow_failures, an_outage, an_outage_of_one_route,
              an_outage_beyond_ttl_and_retention, a_failed_import_beyond_max_parked]
SETTINGS = {an_outage_beyond_ttl_and_retention: {"outbox_relay__retention": "1min"}}
NOT_APPLICABLE = {
    slow_failures: dict.fromkeys(["RabbitMQ", "Kafka", "Redis"], "it refuses a message immediately, or is slow for all keys"),
    an_outage_of_one_route: dict.fromkeys(["handler", "consumer", "inbox", "transform"], "it has only one route"),
    a_failed_import_beyond_max_parked: {"inbox": "it stops at that limit",
                                        **dict.fromkeys(["webhook", "batch webhook"], "it has no such option")},
}
CORE = [(an_outage, "restart"), (a_failed_import_beyond_max_parked, "restart")]


@pytest.fixture
def run(make_server):
    def run_in_order(situation, kinds, broker, disturbance="undisturbed", **settings):
        def script(world, it):
            require_arrival(it, it.emit(["first"]), "events before the failures", 30)
            world.meet()
            situation(world, it)
            expect_order(it)

        # Each jump of the clock would start autovacuum in every database.
        return run_situation(make_server, script, kinds, broker, disturbance, autovacuum="off", **SETTINGS.get(situation, {}),
                             **settings)

    return run_in_order


def judge_row(run, broker, record_property, row, situation, disturbance, excused, **settings):
    destinations = run(situation, {label: kind for label, kind in KINDS.items() if label not in excused}, broker, disturbance,
                       **settings)
    for label in KINDS:
        remarks = [f"not applicable, because {excused[label]}"] if label in excused else destinations[label].faults
        record_property("cell", (row, label, "n/a" if label in excused else "FAILED" if remarks else "ok", remarks))
    assert_no_faults(destinations)


@pytest.mark.parametrize("situation, disturbance", [
    pytest.param(situation, disturbance, marks=() if (situation, disturbance) in CORE else pytest.mark.long)
    for disturbance in DISTURBANCES for situation in SITUATIONS])
def test_every_kind_follows_the_failure_policy(run, broker, record_property, situation, disturbance):
    judge_row(run, broker, record_property, f"{situation.__name__.replace('_', ' ')} ({disturbance})", situation, disturbance,
              NOT_APPLICABLE.get(situation, {}))


@pytest.mark.long
@pytest.mark.parametrize("lanes", [1, 4])
@pytest.mark.parametrize("name", PARTIAL_FAILURES)
def test_every_kind_survives_a_partial_failure(run, broker, record_property, name, lanes):
    def situation(world, it):
        use_lanes(it, lanes)
        PARTIAL_FAILURES[name](world, it)

    excused = {label: "it has no lanes" for label, kind in KINDS.items() if lanes > 1 and issubclass(kind, (Inbox, Webhook))}
    # A lane that has given up its process would not notice a jump of the clock.
    judge_row(run, broker, record_property, f"{name}, {lanes} lanes", situation, "restart" if lanes == 1 else "undisturbed",
              excused, max_worker_processes=64)


@pytest.mark.long
def test_an_outage_neither_floods_a_batch_webhook_nor_breaks_up_its_batches(run, broker, note):
    def situation(world, it):
        it.set_outage(True)
        it.emit(keys("key", 2000))
        time.sleep(30)
        it.set_outage(False)
        it.expect(it.failures() <= 300, f"it got {it.failures()} requests in 30 s")
        advance(world, it, MINUTE, "key 0")
        require_arrival(it, it.good, "events of the outage", RECOVERY - MINUTE)
        sizes = [len(batch) for batch in it.batches[1:]]
        note(f"{it.status}: {it.failures()} requests failed, and then {len(sizes)} had up to {max(sizes)} events")
        it.expect(sizes.count(500) >= 3, f"{len(sizes)} requests followed, of which {sizes.count(500)} were full")

    options = {"body": "batch", "batch_events": 500}
    assert_no_faults(run(situation, {status: type("Large", (BatchWebhook,), {"status": status, "options": options})
                                     for status in (500, 401, 404)}, broker))


@pytest.mark.long
@pytest.mark.skipif("OUTBOX_RABBITMQ_BIN" not in os.environ,
                    reason="Debian's RabbitMQ 3.10 returns these events as unroutable; `test/run rabbitmq4` runs this")
def test_a_classic_queue_on_a_stopped_node_uses_no_attempts(run, cluster):
    home, *_, away = cluster.nodes

    class OnStoppedNode(RabbitMQ):
        def create(self):
            away.declare(self.database, exchange=None)
            super().create()

        def set_outage(self, is_out):
            away.stop() if is_out else away.start()

    def situation(world, it):
        def check():
            attempts = it.value("SELECT sum(attempts) FROM outbox.parked")
            it.expect(attempts == 0, f"the events used {attempts} attempts")
            hints = set(re.findall("HINT: +(.*)", it.pg.log_text()))
            it.expect(any("full" in hint and "node" in hint for hint in hints), f"no hint names both causes: {hints}")

        an_outage(world, it, at_last=check)

    assert_no_faults(run(situation, {"RabbitMQ": OnStoppedNode}, home))


def some_kinds(*labels):
    return {label: KINDS[label] for label in labels}


def test_a_full_lane_finds_a_probe_among_keys_that_recur(run, broker):
    def situation(world, it):
        alter(it, max_parked=50)
        for _ in range(2):
            events = it.emit((keys("good", 10) + keys("doomed", 2)) * 40)
            require_arrival(it, [event for event in events if event[0].startswith("good")], "good events", 20)
            world.disturb()

    assert_no_faults(run(situation, some_kinds("handler", "consumer"), broker, "restart"))


def test_after_an_outage_good_events_do_not_queue_behind_a_failed_import(run, broker):
    def situation(world, it):
        it.doomed_by = "tenant"
        it.emit(keys("doomed", 5000))
        wait_until(lambda: it.emit(["good"]) and it.failures() > 150, MINUTE, "the import is retried slowly", interval=0.1)
        it.set_outage(True)
        good = [event for part in range(30) for event in time.sleep(0.1) or it.emit(keys(f"good {part}", 5))]
        it.set_outage(False)
        wait_until(lambda: it.emit(["good"]) and set(good) <= set(it.arrived()), 20, "the outage's events arrive", interval=0.2)

    assert_no_faults(run(situation, some_kinds("handler", "consumer", "webhook"), broker))


def test_a_consumer_gets_new_events_while_a_repaired_import_drains(run, broker):
    def situation(world, it):
        it.doomed_by = "tenant"
        it.emit(keys("doomed", 2) * 2000)
        wait_until(lambda: it.value("SELECT count(*) = 4000 FROM outbox.parked"), MINUTE, "the import is parked")
        it.repair()
        it.execute("SELECT outbox.retry_now('relay', %s)", NAME)
        wait_until(lambda: it.value("SELECT count(*) > 200 FROM handled"), MINUTE, "it drains", interval=0.01)
        event, = it.emit(["good"])
        drained = it.value("SELECT count(*) FROM handled")
        require_arrival(it, [event], "good events")
        it.expect(it.arrived().index(event) < drained + 300, "it has waited for the import")

    assert_no_faults(run(situation, some_kinds("consumer"), broker))


@pytest.mark.long
def test_an_outage_kills_no_key_that_is_alone_in_its_lane(run, broker):
    def situation(world, it):
        use_lanes(it, 8)
        it.set_outage(True)
        for _ in range(25):
            it.emit(keys("k", 5))
            time.sleep(1.1)
            world.advance(LATE)
        it.expect(not it.dead(), f"{it.dead()} events died")
        recover(world, it)

    assert_no_faults(run(situation, some_kinds("handler", "consumer"), broker))


@pytest.mark.long
def test_bad_events_that_good_ones_have_passed_do_not_page_on_a_quiet_route(run, broker):
    def situation(world, it):
        it.emit(keys("bad", 2))
        time.sleep(3)
        world.advance(MINUTE)
        require_arrival(it, it.emit(keys("good", 3)), "good events")
        for _ in range(5):
            time.sleep(2)
            it.expect(health(it)[0] != "failing", f"it pages: {health(it)}")
            world.advance(LATE)
        for _ in range(2):
            it.emit(keys("bad", 2))
            time.sleep(2)
            world.advance(LATE)
        expect_health(it, "once newer events are late", ["failing"])

    assert_no_faults(run(situation, some_kinds("handler", "consumer", "inbox", "webhook", "transform"), broker))


def test_an_outage_kills_nothing_even_with_a_low_max_attempts(run, broker):
    def situation(world, it):
        alter(it, max_attempts=3)
        it.set_outage(True)
        it.emit(keys("key", 2))
        for _ in range(8):
            failures = it.failures()
            advance(world, it, LATE, "key 0")
            within(1, lambda: it.failures() > failures)
        it.expect(it.failures() > 2 * 3, f"only {it.failures()} tries have failed")
        it.expect(not it.dead(), f"{it.dead()} events died")
        recover(world, it)

    assert_no_faults(run(situation, some_kinds("handler", "consumer", "inbox", "transform"), broker))


@pytest.mark.long
def test_a_destination_pages_if_all_its_events_are_dead_immediately(run, broker):
    def situation(world, it):
        for dead, status in (5, "degraded"), (10, "failing"):
            world.advance(LATE)
            # Redis has no stream for a bad event, and an inbox cannot convert this text to jsonb.
            text = "\0" if isinstance(it, Inbox) else ""
            it.send([{"key": key, "route": MAIN, "fate": "bad", "type": "t", "tenant": "acme", "text": text}
                     for key in keys("bad", 5)])
            wait_until(lambda: it.dead() == dead, MINUTE, "all are dead")
            expect_health(it, f"after {dead} deaths", [status])
        require_arrival(it, it.emit(["good"]), "good events")
        expect_health(it, "after a delivery", ["degraded"])

    assert_no_faults(run(situation, some_kinds("Redis", "inbox"), broker))
