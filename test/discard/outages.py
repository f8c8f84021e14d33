"""An outage and its end, on a server whose every process discards its caches."""

from contextlib import ExitStack

import pytest

from harness.breakable import KINDS, NAME
from harness.waiting import wait_until


@pytest.mark.long
@pytest.mark.parametrize("kind", ["handler", "consumer", "inbox", "webhook"])
def test_a_destination_backs_off_probes_and_recovers(brokerless, broker, kind):
    brokerless.set(outbox_relay__amqp_url=broker.url(), autovacuum="off")
    with ExitStack() as resources:
        it = KINDS[kind](brokerless, broker, resources)
        it.execute("SET debug_discard_caches = 0")
        it.emit(["first"])
        wait_until(it.arrived)
        it.set_outage(True)
        brokerless.set(debug_discard_caches=1)
        it.emit(["a", "b", "c", "a"])
        state = "SELECT state FROM outbox.destinations WHERE name = %s"
        wait_until(lambda: it.failures() > 4 and it.value(state, NAME) in ("holding", "probing", "failing"),
                   1200, "it backs off", 0.3)
        it.set_outage(False)
        wait_until(lambda: len(it.arrived()) == len(it.good), 1200, "it recovers", 0.3)
        assert ([number for key, number in it.arrived() if key == "a"], it.dead(), it.faults) == ([1, 2], 0, [])
        brokerless.stop("immediate")
