"""RabbitMQ's permissions and limits can refuse requests that publishing does not need."""

from contextlib import closing

import pytest

from harness.parked import alter
from harness.proxy import Proxy
from harness.waiting import wait_until

pytestmark = pytest.mark.server(connected=False)

LEASES = r"^outbox_relay\.lease\..*"


@pytest.fixture
def connect(stage):
    """connect(configure): the relay logs in as a user that may write to the exchange, and gets 20 events."""
    def as_writer(configure=LEASES, write="^outbox$", port=stage.broker.port):
        stage.broker.change_user("set_permissions", "writer", "/", configure, write, "^$")
        stage.pg.set(outbox_relay__amqp_url=f"amqp://writer:w@127.0.0.1:{port}/%2f")
        stage.write(20)

    stage.broker.change_user("add_user", "writer", "w")
    yield as_writer
    stage.broker.change_user("delete_user", "writer")


def test_a_user_that_may_not_check_the_exchange_publishes_and_it_shows(stage):
    with stage.broker.refusing_passive_declarations() as url:
        stage.pg.set(outbox_relay__amqp_url=url)
        stage.write(20)
        stage.wait_confirmed(20, timeout=20)
        assert "publishes without checking the exchange" in stage.wait_state("idle")["detail"]
        assert stage.pg.value("SELECT status FROM outbox.health()") == "ok"


def test_a_user_that_may_only_write_publishes_without_a_lease_but_not_beside_its_holder(stage, connect):
    lease = stage.pg.value("SELECT format('outbox_relay.lease.%s.default.0-2', log_id) FROM outbox.installation")
    with stage.broker.connect() as other:
        other.channel().queue_declare(lease, exclusive=True)
        connect(configure="^$", write=".*")     # since 4.2.6, RabbitMQ hides a queue from users without any permission on it
        assert stage.wait_state("waiting for lease", timeout=20)["published"] == 0
        stage.broker.change_user("set_permissions", "writer", "/", "^$", "^outbox$", "^$")
    stage.wait_settled()
    assert stage.wait_state("idle")["detail"] == "publishes without a lease: the broker's user may not declare queues"
    assert stage.report().exact()

    alter(stage, '{"lease": false}')
    wait_until(lambda: stage.stats()["state"] == "idle" and not stage.stats()["detail"], 20, "no lease is asked for")


@pytest.mark.long
def test_such_a_user_also_connects_over_a_slow_link(stage, connect):
    with closing(Proxy(stage.broker.port)) as proxy:
        proxy.pause = 0.1
        connect(configure="^$", port=proxy.port)
        stage.wait_confirmed(20)


@pytest.mark.long
@pytest.mark.parametrize("setter, limit", [
    ('rabbit_vhost_limit:set(<<"/">>, [{<<"max-queues">>, %d}], <<"test">>)', 0),
    ('rabbit_auth_backend_internal:set_user_limits(<<"writer">>, #{<<"max-channels">> => %d}, <<"test">>)', 1),
], ids=["queues", "channels"])
def test_at_a_limit_that_the_lease_exceeds_the_relay_waits_and_names_the_option(stage, connect, setter, limit):
    stage.broker.evaluate(setter % limit)
    try:
        connect()
        wait_until(lambda: '"lease": false' in str(stage.pg.value("SELECT reasons FROM outbox.health()")), 20, "it is named")
        assert stage.broker.depth(stage.queue) == 0
        alter(stage, '{"lease": false}')
        stage.wait_confirmed(20)
    finally:
        stage.broker.evaluate(setter % -1)
