"""What the rows of the failure matrix share: how a situation is run, and what is expected in most of them."""

import json
from contextlib import ExitStack, suppress

import pytest

from harness.breakable import NAME, Inbox
from harness.clock import Clock
from harness.lockstep import Lockstep
from harness.waiting import wait_until

MINUTE, HOUR, DAY = 60, 3600, 86400


def keys(prefix, count):
    return [f"{prefix} {number}" for number in range(count)]


def within(seconds, condition, interval=0.1):
    with suppress(AssertionError):
        return wait_until(condition, seconds, interval=interval)


def require_arrival(it, events, what, seconds=MINUTE):
    if not within(seconds, lambda: set(events) <= set(it.arrived())):
        state = it.execute("SELECT state, last_error FROM outbox.destinations WHERE name = %s", NAME)[0]
        raise AssertionError(f"{len(set(events) - set(it.arrived()))} of {len(events)} {what} did not arrive in time: {state}")


def expect_order(it):
    newest = {}
    for key, number in it.arrived():
        it.expect(number > newest.get(key, 0), "a key's events arrived out of order")
        newest[key] = number


def health(it):
    return it.execute("SELECT status, reasons FROM outbox.health()")[0]


def expect_health(it, when, statuses, cause=None):
    def is_right():
        status, reasons = health(it)
        return status in statuses and (cause is None or any(NAME in reason and cause in reason for reason in reasons))

    if not within(5, is_right, interval=0.4):
        it.faults.append(f"{when}, health is not {' or '.join(statuses)} with the cause {cause!r}: {health(it)}")


def wait_first_failure(it):
    wait_until(it.failures, MINUTE, "an event fails", interval=0.1)


def alter(it, **options):
    it.execute(f"SELECT outbox.alter_{'inbox' if isinstance(it, Inbox) else 'relay'}(%s, %s)", NAME, json.dumps(options))


def run_situation(make_server, script, kinds, broker, disturbance="undisturbed", **settings):
    """kinds: {label: class}. Returns the destinations by label, with their faults."""
    pg = make_server(installed=True, outbox_relay__webhook_allowed_networks="127.0.0.1/32", log_line_prefix="%m %e [%p] %b %d ",
                     **settings)
    clock = Clock(pg)
    pg.start().install().execute("SELECT outbox.drop_relay('default')")
    pg.set(outbox_relay__amqp_url=broker.url())
    with ExitStack() as resources:
        destinations = {label: kind(pg, broker, resources) for label, kind in kinds.items()}
        Lockstep(pg, clock, disturbance).run(script, list(destinations.values()))
        pg.stop()
    return destinations


def assert_no_faults(destinations):
    if faults := [f"{label}: {fault}" for label, it in destinations.items() for fault in it.faults]:
        pytest.fail("\n".join(faults), pytrace=False)
