"""health() reports the settings with which Redis loses confirmed events, and gives advice in the terms of each broker."""

from contextlib import closing

import pytest

from harness import handlers
from harness.destinations import MockKafka, Redis, compare_with_log, wait_relay
from harness.sqs import Sqs
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    return brokerless


@pytest.fixture
def redis(pg):
    with closing(Redis(pg.directory)) as destination:
        yield destination


def wait_risks(pg, *expected):
    wait_until(lambda: [row[0] for row in pg.execute("SELECT detail FROM outbox.problems() WHERE problem ~ 'may lose'")]
               == [*expected], 20)


@pytest.mark.parametrize("permissions, risks", [
    ([], []), (["+info"], ["Redis has maxmemory-policy allkeys-lru (needs noeviction)"]),
    (["+config|get"], ["Redis has maxmemory-policy allkeys-lru (needs noeviction), appendfsync everysec (needs always)"])],
    ids=["none", "info", "config"])
def test_the_relay_reads_the_settings_that_it_may(pg, redis, permissions, risks):
    redis.client.execute_command("ACL SETUSER", redis.user, *permissions)
    redis.client.config_set("maxmemory-policy", "allkeys-lru", "appendfsync", "everysec")
    redis.attach(pg)
    handlers.emit(pg, 5)
    compare_with_log(pg, redis)
    wait_risks(pg, *risks)
    assert pg.value("SELECT status FROM outbox.health()") == ("degraded" if risks else "ok")


@pytest.mark.long
def test_the_report_follows_a_new_replica_and_the_repair_while_events_flow(pg, redis):
    redis.client.execute_command("ACL SETUSER", redis.user, "+info", "+config|get")
    redis.attach(pg)
    with closing(Redis(pg.directory)) as replica:
        handlers.emit(pg, 2, 500)
        compare_with_log(pg, redis)
        wait_risks(pg)
        replica.client.replicaof(redis.host, redis.port)
        wait_risks(pg, "Redis has min-replicas-to-write 0 (needs 1), min-replicas-max-lag 10 (needs 1)")
        redis.client.config_set("min-replicas-to-write", 1, "min-replicas-max-lag", 1)
        wait_until(lambda: handlers.emit(pg, 2, 50) or pg.value("SELECT status FROM outbox.health()") == "ok", 30)
        compare_with_log(pg, redis)


@pytest.mark.parametrize("protocol, advice", [
    ("kafka", 'cannot write to topic "{}": create it'), ("redis", 'cannot write to stream "{}": allow XADD'),
    ("sqs", 'cannot send to queue "{}": create it')], ids=["kafka", "redis", "sqs"])
def test_the_advice_on_unroutable_events_fits_the_protocol(pg, request, protocol, advice):
    make = {"kafka": MockKafka, "redis": lambda: Redis(pg.directory), "sqs": lambda: Sqs(request.getfixturevalue("moto"))}
    with closing(make[protocol]()) as destination, destination.rejecting(destination.other_route):
        destination.attach(pg, routing_key=destination.other_route)
        handlers.emit(pg, 1)
        wait_relay(pg, "parked = 1 AND detail IS NOT NULL")
        of_lane = pg.value("SELECT detail FROM outbox.stats()")
        assert of_lane.startswith(advice.format(destination.other_route))
        assert of_lane in pg.value("SELECT detail FROM outbox.problems() WHERE problem = 'parked events'")
