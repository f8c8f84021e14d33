"""outbox.declare_queue(): queues on a relay's broker, as an independent client finds them."""

import threading
import time

import pytest
from psycopg import errors

from harness.consumer import read_queue
from harness.waiting import wait_until

QUEUES = ["search", "search.dlq", "audit"]


@pytest.fixture
def queues(stage):
    """The arguments of each queue, as the broker tells them."""
    def look():
        lines = stage.broker.ctl("list_queues", "name", "durable", "type", "arguments").splitlines()
        return {line.split("\t")[0]: line.split("\t")[1:] for line in lines if line.split("\t")[0] in QUEUES}

    yield look
    stage.broker.delete(queues=QUEUES, exchanges=["search.dlx"])


def declare(stage, queue="search", options="{}", relay="default"):
    return stage.pg.value("SELECT outbox.declare_queue(%s, %s, %s)", (relay, queue, options))


@pytest.mark.server(bound=False)
@pytest.mark.core
def test_events_arrive_in_a_declared_queue_and_what_a_consumer_rejects_goes_to_the_other(stage, queues):
    declared = declare(stage)
    assert declare(stage) == declared
    assert declared["search"]["arguments"]["x-message-ttl"] == 3_600_000
    assert declared["search.dlq"]["arguments"]["x-message-ttl"] == 7 * 24 * 3_600_000
    assert {name: found[:2] for name, found in queues().items()} == {
        "search": ["true", "quorum"], "search.dlq": ["true", "quorum"]}

    stage.write(20)
    stage.wait_settled()
    with stage.broker.connect() as connection:
        channel = connection.channel()
        method, _, rejected = channel.basic_get("search")
        channel.basic_reject(method.delivery_tag, requeue=False)
        wait_until(lambda: stage.broker.depth("search.dlq") == 1, 20, "the dead letter has arrived")
        method, _, dead = channel.basic_get("search.dlq", auto_ack=True)
    assert dead == rejected
    assert method.routing_key == "item.created"
    assert len(read_queue(stage.broker, "search", timeout=10, expected=[])) == 19


@pytest.mark.server(bound=False)
def test_what_the_broker_refuses_is_an_error_that_says_what_to_do(stage, queues):
    declare(stage, "audit", '{"dead_letters": false, "binding_keys": "item.*"}')
    assert list(queues()) == ["audit"]
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match="inequivalent arg 'x-message-ttl' for queue 'audit'") as refused:
        declare(stage, "audit", '{"dead_letters": false, "message_ttl": 1000}')
    assert refused.value.diag.message_hint.startswith("The queue or exchange exists with other arguments")

    stage.broker.change_user("set_permissions", "guest", "/", "outbox.*", ".*", ".*")
    try:
        with pytest.raises(errors.InsufficientPrivilege, match="access to exchange 'search.dlx' in vhost '/' refused") as refused:
            declare(stage)
        assert "permissions to configure" in refused.value.diag.message_hint
    finally:
        stage.broker.change_user("set_permissions", "guest", "/", ".*", ".*", ".*")

    stage.pg.execute("CREATE ROLE deployer LOGIN; GRANT USAGE ON SCHEMA outbox TO deployer")
    with stage.pg.connect(user="deployer") as deployer:
        call = "SELECT outbox.declare_queue('default', 'search')"
        with pytest.raises(errors.InsufficientPrivilege, match="permission denied for function"):
            deployer.execute(call)
        stage.pg.execute("GRANT EXECUTE ON FUNCTION outbox.declare_queue TO deployer")
        deployer.execute(call)


@pytest.mark.server(outbox_relay__connect_timeout="30s")
def test_a_session_that_waits_for_a_silent_broker_can_be_cancelled(stage):
    with stage.pg.connect() as session, stage.broker.suspended():
        threading.Timer(1, session.cancel).start()
        began = time.monotonic()
        with pytest.raises(errors.QueryCanceled):
            session.execute("SELECT outbox.declare_queue('default', 'search')")
        assert time.monotonic() - began < 10
        assert session.execute("SELECT 1").fetchone() == (1,)
