"""Connections cut at every frame boundary, and at random offsets, of handshake, publish and confirm."""

import random

import pytest
from pika.spec import Basic

from faults.network import through_proxy
from harness import seeds
from harness.load import CUT, Fault, cases
from harness.proxy import FROM_BROKER, TO_BROKER, Cut
from harness.waiting import wait_until

MESSAGES = 3        # after the handshake; a session that follows a cut begins with one in flight, then two, then four


def phases(connection):
    """(direction, since, frames) of the handshake, as a connection has made it, of publishes and of confirms."""
    sent, answered = connection.methods[TO_BROKER], connection.methods[FROM_BROKER]
    return [(TO_BROKER, None, sent.index(Basic.Publish)), (FROM_BROKER, None, answered.index(Basic.Ack)),
            (TO_BROKER, Basic.Publish, 3 * MESSAGES), (FROM_BROKER, Basic.Ack, MESSAGES)]


def make_plan(connection, chance, offsets):
    """A cut at each boundary, and `offsets` within the frames of each phase."""
    plan = []
    for direction, since, frames in phases(connection):
        plan += [Cut(direction, frame, since) for frame in range(1, frames + 1)]
        plan += [Cut(direction, chance.randint(1, frames), since, chance.random())
                 for _ in range(offsets if since else offsets // 2)]
    chance.shuffle(plan)
    return plan


def cut_everywhere(offsets, every=1):
    def cut(load):
        seed = seeds.chosen()
        plan = make_plan(load.proxy.connections[0], random.Random(seed), offsets)[::every]
        load.remark = f"{len(plan)} cuts, seed {seed}"
        load.proxy.plan.extend(plan)
        load.proxy.cut()

        def over():
            load.pg.set()       # a reload: a lane that backs off tries again at once
            return not load.proxy.plan

        wait_until(over, 300, "every cut was made", interval=0.2)
    return cut


CUTS = {
    "connections cut at a sample of boundaries and offsets": Fault(cut_everywhere(offsets=10, every=6), CUT, through_proxy),
    "connections cut at every frame boundary and 150 random offsets":
        Fault(cut_everywhere(offsets=50), CUT * 5, through_proxy),
}


@pytest.mark.parametrize("name, fault", cases(CUTS, short=("connections cut at a sample of boundaries and offsets",)))
def test_cuts_in_the_middle_of_load(load, name, fault):
    load.through("network", name, fault)
