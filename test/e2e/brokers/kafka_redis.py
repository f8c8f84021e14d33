"""What is particular to Kafka and Redis. faults/conformance.py tests the guarantees."""

import json
import os
import time
from contextlib import closing

import psycopg
import pytest
import redis
from kafka.partitioner import murmur2

from harness import handlers, processes
from harness.certificates import Authority
from harness.destinations import MockKafka, Redis, wait_relay
from harness.pages import blocks, section
from harness.waiting import wait_until

BOTH = pytest.mark.parametrize("protocol", ["kafka", "redis"])
PAGE = "how-to/kafka-redis.md"


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


def start(pg, protocol, *tls):
    return closing(MockKafka(*tls) if protocol == "kafka" else Redis(pg.directory, *tls))


@BOTH
@pytest.mark.core
def test_headers_become_text_and_only_the_sender_loads_the_library(pg, protocol):
    with start(pg, protocol) as destination:
        destination.attach(pg, body="cloudevents-binary", header_templates={"__TypeId__": "{entity_type}"})
        headers = {"id": "x", "body": "y", "ce_id": "z", "n": 1.5, "ok": True, "text": "é\r\n*1"}
        event_id = pg.value("SELECT outbox.emit('t', '[1]', 'thing', '7', 'group', headers => %s)::text", (json.dumps(headers),))
        wait_relay(pg, "confirmed = 1")
        record, = destination.read("events")
        assert (record.body, record.key) == (b"[1]", "group")
        assert record.fields.items() >= {
            "id": event_id, "type": "t", "content-type": "application/json", "ce_id": event_id, "ce_specversion": "1.0",
            "ce_type": "t", "entity-id": "7", "outbox-header-id": "x", "n": "1.5", "ok": "true", "text": headers["text"]}.items()
        assert record.fields["__TypeId__"] == "thing"
        lanes = pg.pids("outbox_relay lane")
        maps = [processes.run(["cat", f"/proc/{pid}/maps"]).stdout for pid in (pg.process.pid, *lanes, *processes.senders(*lanes))]
        assert [("librdkafka" in text, "libhiredis" in text) for text in maps] == [
            (False, False), (False, False), (protocol == "kafka", protocol == "redis")]
        sender, = processes.senders(*lanes)
        assert ("glibc.malloc.tcache_count" in processes.run(["cat", f"/proc/{sender}/environ"]).stdout) == (protocol == "kafka")


@BOTH
def test_tls_checks_the_authority_and_the_name(pg, protocol):
    authority = Authority(pg.directory / "ca")
    client = authority.issue("client", "DNS:client")
    options = {"tls": "on", "tls_cert_file": client.cert_file, "tls_key_file": client.key_file}
    pg.set(outbox_relay__connect_timeout="1s")
    for name, wrong, fix in [("IP:127.0.0.1", {}, f"tls_ca_file '{authority.ca_file}'"),
                             ("DNS:other", {"tls_ca_file": authority.ca_file}, "tls_verify 'ca'")]:
        with start(pg, protocol, authority.issue(name[:2], name), authority.ca_file) as destination:
            destination.attach(pg, options | wrong)
            pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 500000))) FROM generate_series(1, 5)")
            wait_relay(pg, "last_error ~ 'certificate (verify failed|was not accepted)' AND confirmed = 0")
            pg.execute(f"ALTER SERVER d OPTIONS (ADD {fix})")
            wait_relay(pg, "confirmed = 5")
            assert [len(json.loads(record.body)["payload"]) for record in destination.read("events")] == [500000] * 5
            pg.execute("SELECT outbox.drop_relay('r'); DROP SERVER d CASCADE")


def test_a_missing_client_certificate_is_named_only_while_redis_requires_one(pg):
    authority = Authority(pg.directory / "ca")
    with start(pg, "redis", authority.issue("server", "IP:127.0.0.1"), authority.ca_file) as destination:
        destination.attach(pg, {"tls": "on", "tls_ca_file": authority.ca_file})
        pg.execute("SELECT outbox.emit('t', '1')")
        wait_relay(pg, "last_error ~ 'no client certificate is set' AND confirmed = 0")
        destination.client.config_set("tls-auth-clients", "no")
        wait_relay(pg, "confirmed = 1")
        destination.client.client_kill_filter(_type="normal")
        wait_relay(pg, "last_error ~ 'lost: TLS' AND last_error !~ 'certificate'")


@pytest.mark.parametrize("protocol, limit", [("kafka", 50_000), ("redis", 1_100_000)])
def test_the_brokers_size_limit_kills_only_the_large_event(pg, protocol, limit):
    with start(pg, protocol) as destination:
        destination.limit_size(limit)
        destination.attach(pg)
        pg.execute(f"SELECT outbox.emit('t', to_jsonb(repeat('x', (i = 20)::int * {limit})), 'thing', i::text)"
                   " FROM generate_series(1, 40) AS i")
        wait_relay(pg, "(backlog, parked, dead) = (0, 0, 1)")
        assert {int(record.key) for record in destination.read("events")} == set(range(1, 41)) - {20}


def test_an_event_over_which_redis_hangs_up_is_dead_and_the_others_arrive(pg):
    with start(pg, "redis") as destination:
        destination.client.config_set("client-query-buffer-limit", "1mb")
        destination.attach(pg)
        pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', CASE i WHEN 20 THEN 3000000 ELSE 40000 END)), 'thing', i::text)"
                   " FROM generate_series(1, 40) AS i")
        wait_relay(pg, "(backlog, parked, dead) = (0, 0, 1)", 30)
        assert {int(record.key) for record in destination.read("events")} == set(range(1, 41)) - {20}


def test_kafka_gets_no_second_request_before_the_first_is_answered(pg):
    """A new producer's first request fails, and Kafka would accept the second despite the gap."""
    def fail_first_late(request):
        requests.append(request)
        if len(requests) == 1:
            wait_until(lambda: pg.value("SELECT published = 2 FROM outbox.stats()"))
            time.sleep(0.2)     # for a second request to be sent
        return 19 if len(requests) == 1 else 0      # NOT_ENOUGH_REPLICAS

    with start(pg, "kafka") as destination:
        requests, destination.gateway.produce_error = [], fail_first_late
        destination.mock.call("topic_create", "events", 1, 1)
        destination.attach(pg)
        pg.execute("SELECT outbox.emit('t', '{}', 'thing', '1')")
        wait_until(lambda: requests)
        pg.execute("SELECT outbox.emit('t', '{}', 'thing', '2')")
        wait_relay(pg, "confirmed = 2")
        assert [record.key for record in destination.read("events")] == ["1", "2"]


def test_a_slow_kafka_is_reached_within_connect_timeout(pg):
    pg.set(outbox_relay__connect_timeout="30s")
    with start(pg, "kafka") as destination:
        destination.mock.call("broker_set_rtt", 1, 1100)
        destination.port, destination.needs_login = destination.mock.port, False
        destination.attach(pg)
        handlers.emit(pg, 1)
        wait_relay(pg, "confirmed = 1", 30)


@pytest.mark.deadline
def test_shutdown_does_not_wait_for_the_lookup_of_a_kafka_host(pg):
    hosts = pg.directory / "hosts"
    hosts.write_text("127.0.0.1 localhost\n127.0.0.1 kafka.test\n")
    pg.environment = {"LD_PRELOAD": "libnss_wrapper.so", "NSS_WRAPPER_HOSTS": str(hosts)}
    pg.set(outbox_relay__connect_timeout="30s")
    pg.restart()
    hosts.unlink()
    os.mkfifo(hosts)    # a lookup hangs until the test's end of it is closed
    with start(pg, "kafka") as destination, open(hosts, "r+b", buffering=0):
        destination.attach(pg, {"host": "kafka.test"})
        handlers.emit(pg, 1)
        wait_relay(pg, "state = 'connecting' AND since < now() - interval '1 second'")
        pg.stop(timeout=3)


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_kafka_logs_in_and_partitions_like_java_with_an_idempotent_producer(pg, mechanism):
    with start(pg, "kafka") as destination:
        requests = []
        destination.gateway.produce_error = requests.append
        destination.attach(pg, {"sasl_mechanism": mechanism.lower(), "compression.type": "gzip"})
        handlers.emit(pg, 200)
        wait_relay(pg, "confirmed = 200")
        assert {record.key: record.partition for record in destination.read("events")} == {
            str(key): (murmur2(b"%d" % key) & 0x7FFFFFFF) % 4 for key in range(1, 201)}
        assert destination.gateway.mechanisms == {mechanism}
        # acks is -1, and the record batch has a producer ID.
        assert b"\xff\xff" in requests[0][:4] and requests[0][2] == 0xFF and b"\xff" * 14 not in requests[0]


def test_a_denied_topic_parks_events_and_a_leaderless_one_is_reported(pg):
    with start(pg, "kafka") as destination:
        destination.mock.call("topic_create", "events", 0, 1)   # a broker lists no partitions of a denied topic
        destination.mock.call("topic_set_error", "events", 29)
        destination.mock.call("topic_create", "events2", 1, 1)
        destination.mock.call("partition_set_leader", "events2", 0, -1)
        destination.attach(pg)
        pg.execute("""SELECT outbox.emit('t', '1'), outbox.emit('t', '2', headers => '{"suffix": 2}')""")
        wait_relay(pg, "parked = 1 AND last_error ~ 'authorization' AND state = 'blocked' AND detail ~ 'events2'")
        destination.mock.call("partition_set_leader", "events2", 0, 1)
        wait_relay(pg, "confirmed = 1")


def test_a_missing_topic_parks_events_and_an_invalid_name_is_dead(pg):
    with start(pg, "kafka") as destination:
        destination.mock.call("topic_set_error", "events", 3)
        destination.attach(pg, confirm_timeout="8s")
        pg.execute("""SELECT outbox.emit('t', '1'), outbox.emit('t', '2', headers => '{"suffix": "/a b"}')""")
        wait_relay(pg, "(parked, dead) = (1, 1)")
        destination.mock.call("topic_set_error", "events", 0)
        wait_relay(pg, "confirmed = 1")
        assert [record.key for record in destination.read("events")] == [None]


@pytest.mark.core
def test_the_recipe_reproduces_debeziums_topic_key_and_id(pg):
    with start(pg, "kafka") as destination:
        pg.execute(blocks(section(PAGE, "## Kafka"))[0][1].replace("kafka1,kafka2", f"127.0.0.1:{destination.mock.port}"))
        pg.execute(blocks(section("how-to/migrating.md", "## From Debezium's outbox"))[0][1].replace("'default'", "'kafka'"))
        row = pg.value("INSERT INTO outboxevent VALUES (gen_random_uuid(), 'Order', '42', 'Paid', '[1]') RETURNING id::text")
        pg.execute("CALL outbox.drain_destination('relay', 'kafka')")
        record, = destination.read("outbox.event.Order")
        assert (record.key, record.fields["id"], record.body) == ("42", row, b"[1]")


def test_redis_skips_a_replica_waits_for_memory_and_trims(pg):
    with start(pg, "redis") as primary, start(pg, "redis") as replica:
        replica.client.execute_command("REPLICAOF", "127.0.0.1", primary.port)
        primary.client.config_set("maxmemory", 1)
        pg.execute(blocks(section(PAGE, "## Redis Streams"))[0][1].replace(
            "'redis1'", f"'127.0.0.1:{replica.port}, 127.0.0.1:{primary.port}', database '3', max_length '100'").replace(
            "create_relay('redis'", "create_relay('r'"))
        handlers.emit(pg, 1000)
        wait_relay(pg, "detail ~ 'OOM' AND detail ~ 'READONLY' AND parked = 0")
        primary.client.config_set("maxmemory", 0)
        wait_relay(pg, "confirmed = 1000")
        assert 100 <= redis.Redis(primary.host, primary.port, db=3).xlen("app:thing") < 250


def test_options_of_another_protocol_are_refused_with_a_hint(pg):
    with start(pg, "kafka") as destination:
        destination.attach(pg)
        pg.execute(handlers.SCHEMA)
        statements = [f"ALTER SERVER d OPTIONS ({option})" for option in (
            "vhost 'a'", "max_length '1'", "acks '0'",
            "\"plugin.library.paths\" 'a'", "sasl_mechanism 'GSSAPI'", "SET protocol 'a'")]
        statements += [f"SELECT outbox.alter_relay('r', '{json.dumps(options)}')" for options in (
            {"exchange": "a"}, {"body": "batch"}, {"body": "celery", "task": "a"}, {"watch_queues": "a"},
            {"routing_key": "app:{entity_type}"}, {"topic": "a"})]
        statements += ["SELECT outbox.declare_queue('r', 'q')",
                       """SELECT outbox.create_inbox('i', '{"server": "d", "queue": "q", "handler": "app.on_event"}')"""]
        for statement in statements:
            with pytest.raises(psycopg.errors.InvalidParameterValue) as raised:
                pg.execute(statement)
            assert raised.value.diag.message_hint, statement


def unreachable_server(name, protocol):
    return f"CREATE SERVER {name} FOREIGN DATA WRAPPER outbox_relay OPTIONS (protocol '{protocol}', host '127.0.0.1', port '1')"


@BOTH
def test_a_new_relay_must_name_its_routing_key(pg, protocol):
    pg.execute(unreachable_server("d", protocol))
    pg.execute("""SELECT outbox.create_relay('r', '{"server": "d", "routing_key": "app.{entity_type}"}')""")
    pg.execute("SELECT outbox.create_relay('rabbit', '{}')")
    for call in ("""create_relay('new', '{"server": "d"}')""", """alter_relay('rabbit', '{"server": "d"}')""",
                 """alter_relay('r', '{"routing_key": null}')""", """apply_config('{"relays": {"new": {"server": "d"}}}')""",
                 """apply_config('{"relays": {"r": {"server": "d"}}}')"""):
        with pytest.raises(psycopg.errors.InvalidParameterValue, match='needs the option "routing_key"') as refused:
            pg.execute(f"SELECT outbox.{call}")
        assert '"app.{entity_type}"' in refused.value.diag.message_hint
    pg.execute("""SELECT outbox.create_relay('new', '{"server": "d", "routing_key": "{event_type}"}')""")


def test_a_relay_without_a_routing_key_keeps_its_streams(pg):
    def apply(config, dbname="postgres"):
        return pg.execute("SELECT name, changed FROM outbox.apply_config(%s)", (json.dumps(config),), dbname)

    with start(pg, "redis") as destination:
        destination.attach(pg)
        pg.execute("UPDATE outbox.relay SET options = options - 'routing_key' WHERE name = 'r'")      # as 1.6 has stored it
        pg.execute("CREATE DATABASE restored")
        pg.run_client("pg_dump", "-f", pg.directory / "dump.sql")
        pg.psql("-f", pg.directory / "dump.sql", dbname="restored")
        exported, old_file = pg.value("SELECT outbox.export_config()"), {"relays": {"r": {"server": "d"}}}
        for dbname in "postgres", "restored":
            assert apply(exported, dbname) == apply(old_file, dbname) == []
            pg.execute("""SELECT outbox.alter_relay('r', '{"max_rate": 100}')""", dbname=dbname)
            assert apply(exported, dbname) == [("r", ["max_rate"])]
            assert apply(old_file, dbname) == []
        pg.execute("SELECT outbox.emit('a.created', '{}'), outbox.emit('a.deleted', '{}')")
        wait_until(lambda: len(destination.read("a.created")) == len(destination.read("a.deleted")) == 1)

    pg.execute(unreachable_server("other", "kafka"))
    with pytest.raises(psycopg.errors.InvalidParameterValue, match='needs the option "routing_key"'):
        pg.execute("""SELECT outbox.alter_relay('r', '{"server": "other"}')""")
    pg.execute("SELECT outbox.force_drop_relay('r')")
    assert apply(exported) == [("r", None)]
    assert pg.value("SELECT options ->> 'routing_key' FROM outbox.relay WHERE name = 'r'") == "{event_type}"


def test_a_missing_module_is_named(make_server, pg_config):
    pg = make_server()
    installed = processes.run([str(pg_config), "--pkglibdir"]).stdout.strip()
    # The server treats a link as the same library, and modules are looked up beside it.
    (pg.directory / "outbox_relay.so").symlink_to(f"{installed}/outbox_relay.so")
    pg.set(shared_preload_libraries=str(pg.directory / "outbox_relay"))
    pg.start().execute("CREATE EXTENSION outbox_relay")
    with start(pg, "redis") as destination, pytest.raises(psycopg.errors.UndefinedFile, match='"redis" .* is not installed'):
        destination.attach(pg)
