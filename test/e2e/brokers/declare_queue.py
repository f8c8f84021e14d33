"""outbox.declare_queue(): queues on a relay's broker, as an independent client finds them."""

import json
import threading
import time
from contextlib import suppress

import pytest
from pika.exceptions import ChannelClosedByBroker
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
    assert {name: (durable, kind, "ttl" in arguments) for name, (durable, kind, arguments) in queues().items()} == {
        "search": ("true", "quorum", False), "search.dlq": ("true", "quorum", False)}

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
def test_the_old_call_works_on_the_queues_that_it_has_made_and_health_reports_their_ttl(stage, queues, publish):
    def ttls(**options):
        declared = declare(stage, options=json.dumps(options))
        return [declared[name]["arguments"].get("x-message-ttl") for name in ("search", "search.dlq")]

    def reported(problem="broker may lose events"):
        return [detail for detail, in stage.pg.execute("SELECT detail FROM outbox.problems() WHERE problem = %s", (problem,))]

    hour, week = 3_600_000, 604_800_000
    declare(stage, options=json.dumps({"message_ttl": hour, "dead_letter_ttl": week}))      # the defaults of 1.6
    assert reported() == []
    assert ttls() == [hour, week]
    assert reported() == ['messages expire in queue "search" after an hour, in queue "search.dlq" after 7 days']
    publish({}, "search.dlq")
    stage.write(1)
    wait_until(lambda: reported("dead letters in broker") == ['1 in queue "search.dlq"'], 20)
    for options in {"message_ttl": 0}, {"dead_letter_ttl": 0}, {"max_length": 5}:
        with pytest.raises(errors.ObjectNotInPrerequisiteState, match="inequivalent arg"):
            ttls(**options)

    stage.broker.delete(queues=["search"])
    assert ttls() == [None, week]
    assert reported() == ['messages expire in queue "search.dlq" after 7 days']
    stage.broker.delete(queues=["search.dlq"])
    assert ttls() == [None, None]
    assert reported() == []


@pytest.mark.server(bound=False)
def test_without_dead_letters_only_an_existing_queue_has_the_brokers_delivery_limit(stage, queues):
    old = {"x-queue-type": "quorum", "x-overflow": "reject-publish"}
    stage.broker.declare("audit", **old)
    assert declare(stage, "audit", '{"dead_letters": false}')["audit"]["arguments"] == old
    assert declare(stage, "search", '{"dead_letters": false}')["search"]["arguments"] == old | {"x-delivery-limit": 2**31 - 1}


@pytest.mark.server(bound=False)
def test_what_the_broker_refuses_is_an_error_that_says_what_to_do(stage, queues):
    declare(stage, "audit", '{"dead_letters": false, "binding_keys": "item.*"}')
    assert list(queues()) == ["audit"]
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match="inequivalent arg 'x-message-ttl' for queue 'audit'") as refused:
        declare(stage, "audit", '{"dead_letters": false, "message_ttl": 1000}')
    assert refused.value.diag.message_hint.startswith("If the broker names a limit, raise that. Otherwise the queue exists")

    stage.broker.change_user("set_permissions", "guest", "/", "outbox.*", ".*", ".*")
    try:
        with pytest.raises(errors.InsufficientPrivilege, match="access to (exchange|queue) 'search.dl[xq]' in vhost '/' refused") as refused:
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


def objects(stage):
    """The names of the queues and exchanges that concern the queue "search"."""
    def exists(name):
        with stage.broker.connect() as connection, suppress(ChannelClosedByBroker):
            channel = connection.channel()
            return (channel.exchange_declare if name.endswith(".dlx") else channel.queue_declare)(name, passive=True)

    return [name for name in ("search", "search.dlq", "search.dlx") if exists(name)]


@pytest.mark.server(bound=False)
def test_a_queue_of_the_application_is_only_bound(stage, queues):
    with pytest.raises(errors.UndefinedObject, match="no queue 'search'"):
        declare(stage, options='{"declare": false}')
    stage.broker.declare("search", exchange=None)
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match='"declare": false'):
        declare(stage)
    with pytest.raises(errors.InvalidParameterValue, match='"max_length" cannot be used'):
        declare(stage, options='{"declare": false, "max_length": 5}')
    declare(stage, options='{"declare": false, "binding_keys": "item.*"}')
    stage.write(5)
    stage.wait_settled()
    assert (objects(stage), stage.broker.depth("search")) == (["search"], 5)


@pytest.mark.server(connected=False, bound=False)
def test_the_documented_permissions_suffice_and_a_refusal_leaves_nothing_behind(stage, queues):
    own = r"search(\.dl[xq])?"
    needed = [f"^(outbox|outbox_relay\\.lease\\..*|{own})$", f"^(outbox|{own})$", f"^(outbox|{own})$"]
    stage.broker.add_user("declaring", "secret")
    stage.pg.set(outbox_relay__amqp_url=stage.broker.url("declaring", "secret"))
    try:
        for place, lacking in (0, r"^(outbox.*|search\.dl.)$"), (1, r"^(outbox|search|search\.dlx)$"), (2, f"^{own}$"):
            stage.broker.change_user("set_permissions", "declaring", "/", *needed[:place], lacking, *needed[place + 1:])
            with pytest.raises(errors.InsufficientPrivilege):
                declare(stage)
            assert objects(stage) == [], lacking
        stage.broker.change_user("set_permissions", "declaring", "/", *needed)
        assert declare(stage) == declare(stage)
        stage.broker.change_user("set_permissions", "declaring", "/", *needed[:2], f"^{own}$")
        with pytest.raises(errors.InsufficientPrivilege):
            declare(stage)
        assert objects(stage) == ["search", "search.dlq", "search.dlx"]
    finally:
        stage.broker.change_user("delete_user", "declaring")


@pytest.mark.server(bound=False)
def test_a_message_that_keeps_returning_is_a_dead_letter_after_the_delivery_limit(stage, queues):
    def is_dead():
        with stage.broker.connect() as connection:
            deliveries.append(connection.channel().basic_get("search")[0])
        return stage.broker.depth("search.dlq") == 1

    deliveries = []
    declare(stage, options='{"delivery_limit": 2}')
    with pytest.raises(errors.ObjectNotInPrerequisiteState, match="'x-delivery-limit' for queue 'search' "):
        declare(stage, options='{"delivery_limit": 0}')
    stage.write(1)
    wait_until(is_dead, 20)
    assert sum(delivery is not None for delivery in deliveries) == 3


def test_health_finds_the_dead_letters_of_any_of_many_queues_beside_deleted_ones(stage, publish):
    names = [f"many{number:02}" for number in range(12)]
    try:
        for name in names:
            declare(stage, name, json.dumps({"type": "classic"}))
        stage.broker.delete(queues=[f"{name}.dlq" for name in names[:9]])
        stage.write(1)
        wait_until(lambda: stage.broker.log_text().count("no queue 'many08.dlq'") == 2)     # the call's, and the lane's
        publish({}, "many11.dlq")
        stage.pg.execute("SELECT pg_terminate_backend(%s, 30000)", (stage.lane_pid(),))
        wait_until(lambda: stage.pg.execute("SELECT detail FROM outbox.problems()") == [('1 in queue "many11.dlq"',)], 20)
    finally:
        stage.broker.delete(queues=[*names, *(f"{name}.dlq" for name in names)], exchanges=[f"{name}.dlx" for name in names])


def test_an_open_transaction_that_has_declared_a_queue_blocks_nothing(stage, queues):
    stage.write(1)
    stage.wait_settled()
    with stage.pg.connect() as first, first.transaction():
        first.execute("SELECT outbox.declare_queue('default', 'search')")
        stage.pg.execute("SET lock_timeout = '2s'; SELECT outbox.declare_queue('default', 'search'), outbox.pause_destination('relay', 'default')")


@pytest.mark.server(outbox_relay__connect_timeout="30s")
def test_a_session_that_waits_for_a_silent_broker_can_be_cancelled(stage):
    with stage.pg.connect() as session, stage.broker.suspended():
        threading.Timer(1, session.cancel).start()
        began = time.monotonic()
        with pytest.raises(errors.QueryCanceled):
            session.execute("SELECT outbox.declare_queue('default', 'search')")
        assert time.monotonic() - began < 10
        assert session.execute("SELECT 1").fetchone() == (1,)
