"""The rows of the failure matrix that have a real size. Other tenants write 20 events a second in each.

Each row lasts for ten minutes, or for OUTBOX_MINUTES. OUTBOX_KINDS may list the kinds of destination to run.
unit/large_failures_test.cpp has the same rows on a simulated clock.
"""

import os
import time
from functools import partial

import pytest

from harness.at_scale import KINDS, RabbitMQ, Webhook
from harness.breakable import DOOMED
from harness.memory import PeakMemory
from harness.situations import HOUR, MINUTE, alter, assert_no_faults, expect_health, run_situation, within

pytestmark = pytest.mark.long

DURATION = float(os.environ.get("OUTBOX_MINUTES", 10)) * MINUTE
LONGEST_WAIT = 10
MAX_PARKED = 100_000
IMPORTER = "importer"


def has_got(it, events):
    it.collect()
    return it.count >= events


def expect_no_late_event(it, stop_writers, since):
    stop_writers()
    within(LONGEST_WAIT, lambda: it.collect() or len(it.waits) == len(it.written))
    waits = [it.waits.get(key, time.time() - at) for key, at in it.written.items() if at >= since]
    late = sum(wait > LONGEST_WAIT for wait in waits)
    it.figures.append(f"{late} of {len(waits)} late, longest wait {max(waits):.1f} s")
    it.expect(not late, "good events were late")


def an_import_fails(world, it, rows, grace, has_tenants=True):
    stop_writers = it.start_good_tenants(has_tenants)
    it.write_in_bulk("import", DOOMED, IMPORTER if has_tenants else None, rows, rows)
    committed = time.time()
    grace = min(grace, DURATION / 2)
    time.sleep(grace)
    cpu = it.cpu_seconds()
    time.sleep(DURATION - grace)
    share = (it.cpu_seconds() - cpu) / (DURATION - grace)
    expect_no_late_event(it, stop_writers, committed + grace)
    it.figures.append(f"{share:.2f} cores")
    it.expect(share <= 0.1 or rows > 40_000, "the lane takes over a tenth of a core")
    it.expect(not it.dead(), "events died early")


def an_import_of_many_transactions_fails(world, it):
    """The good events lie among the failing ones, of which 500 arrive each second."""
    stop_writers = it.start_good_tenants()
    began = time.time()
    for part in range(int(DURATION * 10)):
        it.write_in_bulk(f"import {part}", DOOMED, IMPORTER, 50, 50)
        time.sleep(max(began + part / 10 - time.time(), 0))
    expect_no_late_event(it, stop_writers, began)


def rows_fail_slowly(world, it):
    stop_writers = it.start_good_tenants()
    it.write_in_bulk("slow", "slow", IMPORTER, 200, 200)
    time.sleep(DURATION)
    expect_no_late_event(it, stop_writers, 0)


def a_million_wait_behind_failing_rows(world, it):
    stop_writers = it.start_good_tenants()
    within(MINUTE, lambda: has_got(it, 1))
    memory = PeakMemory(it.reader_pid())
    it.write_in_bulk("row", DOOMED, IMPORTER, 200, 1_000_000)
    committed = time.time()
    time.sleep(DURATION)
    expect_no_late_event(it, stop_writers, committed + DURATION / 2)
    world.meet()
    it.repair()
    world.advance(HOUR)     # to the next retries, also of a webhook
    repaired = time.time()
    it.expect(within(20 * MINUTE, lambda: has_got(it, 1_000_000 + len(it.written)), interval=1), "not all events arrived")
    peak = memory.finish() / 1e6
    it.figures.append(f"{peak:.0f} MB, {it.count - len(it.written)} arrived in {time.time() - repaired:.0f} s")
    it.expect(peak < 200, "it took over 200 MB")


def a_total_outage(world, it, max_attempts):
    """For an hour by the server's clock. It begins with a bulk write, so it looks like a failed import."""
    if max_attempts:
        alter(it, max_attempts=max_attempts)
    it.set_outage(True)
    stop_writers = it.start_good_tenants()
    it.write_in_bulk("import", "good", IMPORTER, 150_000, 150_000)
    for _ in range(30):
        time.sleep(DURATION / 30)
        world.advance(int(HOUR - DURATION) // 30)
    stop_writers()
    it.figures.append(f"{it.dead()} dead, {it.stored()} of {150_000 + len(it.written)} parked")
    it.expect(not it.dead(), "events died")
    it.expect(it.stored() < 1.05 * MAX_PARKED, "the backlog has left the log")
    expect_health(it, "after an hour", ["failing"], it.outage_cause)
    if not it.dead():
        it.set_outage(False)
        it.repair()
        it.expect(within(5 * MINUTE, lambda: has_got(it, 150_000 + len(it.written)), interval=1), "not all events arrived")


def one_bad_event_beside_a_backlog(world, it):
    """A handler or consumer gets the backlog in the log's order, so a child never comes before its parent."""
    alter(it, max_attempts=3)
    stop_writers = it.start_good_tenants()
    it.write_in_bulk("bad", "bad", IMPORTER, 1, 1)
    it.write_in_bulk("family", "good", IMPORTER, 50_000, 50_000)
    it.expect(within(5 * MINUTE, lambda: it.collect() or it.count - len(it.waits) == 50_000, interval=1), "not all events arrived")
    within(MINUTE, it.dead)
    stop_writers()
    it.collect()
    attempts = [each for each, in it.execute("SELECT attempts FROM outbox.dead_letters")]
    it.figures.append(f"dead after {attempts} attempts, {it.failures()} failures")
    it.expect(attempts == [3] and it.failures() in (3, 4), "the bad event did not die after three attempts")    # a death counts too
    family = [int(key.split()[1]) for key in it.keys_in_order() if key.startswith("family")]
    it.expect(family == sorted(family), "the backlog did not arrive in the log's order")


NO_LIMIT = {Webhook: "it has a schedule instead of max_attempts"}
ROWS = {
    "40,000 rows fail": (partial(an_import_fails, rows=40_000, grace=MINUTE), {}),
    "40,000 rows fail, without tenants": (partial(an_import_fails, rows=40_000, grace=MINUTE, has_tenants=False), {}),
    "400,000 rows fail": (partial(an_import_fails, rows=400_000, grace=5 * MINUTE), {}),
    "many transactions fail": (an_import_of_many_transactions_fails, {}),
    "200 rows fail slowly": (rows_fail_slowly, {RabbitMQ: "it refuses a message immediately"}),
    "a million wait behind 200 rows": (a_million_wait_behind_failing_rows, {}),
    "an outage of an hour": (partial(a_total_outage, max_attempts=None), {}),
    "an outage of an hour, max_attempts 3": (partial(a_total_outage, max_attempts=3), NO_LIMIT),
    "an outage of an hour, max_attempts 20": (partial(a_total_outage, max_attempts=20), NO_LIMIT),
    "one bad event, max_attempts 3": (one_bad_event_beside_a_backlog, NO_LIMIT),
}


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.replace(",", "").replace(" ", "_"))
def test_one_tenant_delays_no_other(make_server, broker, record_property, row):
    situation, excused = ROWS[row]
    wanted = os.environ.get("OUTBOX_KINDS", " ".join(KINDS)).split()
    destinations = run_situation(make_server, situation, {label: KINDS[label] for label in wanted if KINDS[label] not in excused},
                                 broker)
    for label in wanted:
        if it := destinations.get(label):
            record_property("cell", (row, label, "FAILED" if it.faults else "ok", it.figures + it.faults))
        else:
            record_property("cell", (row, label, "n/a", [f"not applicable, because {excused[KINDS[label]]}"]))
    assert_no_faults(destinations)
