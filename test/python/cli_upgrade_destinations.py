"""After the update or a restore, unsafe destinations wait. `upgrade --check` lists them, and prints the calls that keep them."""

import pytest

from harness import releases
from harness.receiver import alter_webhook, create_webhook, wait_webhook
from harness.waiting import wait_until

FUNCTIONS = """CREATE TABLE calls (role name); GRANT INSERT ON calls TO app;
    CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS 'INSERT INTO public.calls VALUES (current_user)';
    CREATE FUNCTION shape(jsonb, text) RETURNS jsonb RETURN $1"""
DESTINATIONS = """
    SELECT outbox.create_relay('audit', '{"handler": "handle"}'), outbox.create_inbox('in', '{"queue": "q", "handler": "handle"}'),
           outbox.create_webhook('shaped', 'http://127.0.0.1:1', '{"transform": "shape", "workspace_id": 9}');
    ALTER FUNCTION handle OWNER TO app; ALTER FUNCTION shape OWNER TO app"""
EMIT = "SELECT outbox.emit('e', to_jsonb(n), 'thing', 'key', workspace_id => mod(n, 2)::text) FROM generate_series(1, 4) AS n"
WAITING = """SELECT problem, kind, name FROM outbox.destination_status()
              WHERE problem IN ('role needed', 'webhook needs tenant') ORDER BY 1, 2, 3"""
LACK_ROLE = [("role needed", "inbox", "in"), ("role needed", "relay", "audit"), ("role needed", "webhook", "shaped")]


def check(pg, command, *more):
    command.use(pg)
    result, = command.json("upgrade", "--check", code=7)
    assert [(item["check"], item["object"]) for item in result["items"]] == [
        ("tenants", 'webhook "customer"'), ("roles", 'inbox "in"'), ("roles", 'relay "audit"'), ("roles", 'webhook "shaped"'),
        *more]
    return result["sql"]


def test_the_printed_transaction_keeps_each_destination(make_server, command, receiver):
    pg = releases.install_catalog(make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start(), releases.LATEST)
    with releases.as_released(pg) as session:
        session.execute(f"CREATE ROLE app; {FUNCTIONS}; {DESTINATIONS}")
        session.execute("""SELECT outbox.create_webhook('customer', %s), outbox.create_webhook('own', %s, '{"critical": true}')""",
                        (f"{receiver.url}/customer", receiver.url))
    pg.execute(EMIT)
    pg.psql("-c", check(pg, command))
    receiver.wait(4, "/customer")
    wait_until(lambda: pg.execute("TABLE calls") == [("postgres",)] * 4)
    pg.execute("CREATE DATABASE restored")
    pg.run_client("pg_dump", "-f", pg.directory / "dump.sql")
    pg.psql("-f", pg.directory / "dump.sql", dbname="restored")
    assert pg.execute(WAITING) == pg.execute(WAITING, dbname="restored") == []


def test_resting_webhooks_and_those_with_batches_are_listed(make_server, command):
    pg = releases.install_catalog(make_server().start(), releases.LATEST)
    with releases.as_released(pg) as session:
        session.execute("""
            SELECT outbox.create_webhook(name, 'https://example.com', jsonb_build_object('body', body))
              FROM (VALUES ('active', 'envelope'), ('paused', 'envelope'), ('disabled', 'ndjson')) AS w (name, body);
            UPDATE outbox.webhook SET paused_at = now() WHERE name = 'paused';
            INSERT INTO outbox.webhook_state (webhook_id, last_id, backlog, dead, delivered, failed, dropped, deferred, disabled_at)
            SELECT webhook_id, 0, 2, 0, 0, 0, 0, 3, now() FROM outbox.webhook WHERE name = 'disabled'""")
    command.use(pg)
    result, = command.json("upgrade", "--check", code=7)
    assert [(item["check"], item["object"]) for item in result["items"]] == [
        ("resting webhooks", 'webhook "disabled"'), ("resting webhooks", 'webhook "paused"'),
        ("batch responses", 'webhook "disabled"')]
    assert [item["advice"] for item in result["items"][:2]] == [
        "it is disabled, with a backlog of 5", "it is paused, with a backlog of 0"]


def test_each_own_limit_of_attempts_is_listed(make_server, command):
    pg = releases.install_catalog(make_server(outbox_relay__max_attempts=5).start(), releases.LATEST)
    with releases.as_released(pg) as session:
        session.execute("""
            CREATE FUNCTION handle(jsonb) RETURNS int RETURN 0;
            SELECT outbox.create_relay('own', '{"handler": "handle", "max_attempts": 20}'),
                   outbox.create_relay('plain', '{"handler": "handle"}'),
                   outbox.create_inbox('in', '{"queue": "q", "handler": "handle", "max_attempts": 1}')""")
    command.use(pg)
    result, = command.json("upgrade", "--check", code=7)
    assert sorted((item["check"], item["object"], item["advice"]) for item in result["items"]) == [
        ("attempt limits", 'inbox "in"', "its max_attempts is 1"), ("attempt limits", "outbox_relay.max_attempts", "it is 5"),
        ("attempt limits", 'relay "own"', "its max_attempts is 20")]


def test_a_linger_that_had_no_effect_is_listed_and_can_be_removed(make_server, command):
    pg = releases.install_catalog(make_server().start(), releases.LATEST)
    with releases.as_released(pg) as session:
        session.execute("""SELECT outbox.create_relay('single', '{"linger": "2s"}'), outbox.create_relay('none', '{"linger": 0}'),
                                  outbox.create_relay('batches', '{"body": "batch", "linger": 20}')""")
    command.use(pg)
    result, = command.json("upgrade", "--check", code=7)
    item, = result["items"]
    assert (item["check"], item["object"]) == ("linger", 'relay "single"')
    releases.update(pg)
    pg.execute(item["keep"])
    assert pg.value("SELECT options FROM outbox.relay WHERE name = 'single'") == {}


def test_the_defaults_that_lose_events_or_their_order_are_listed(make_server, command):
    pg = make_server(outbox_relay__max_retained=5000, outbox_relay__dead_retention="7d")
    releases.install_catalog(pg.start(), releases.LATEST)
    command.use(pg)

    def listed(check):
        result, = command.json("upgrade", "--check", code=7)
        return [(item["object"], item["advice"]) for item in result["items"] if item["check"] == check]

    assert listed("units") == [("outbox_relay.max_retained = 5000", "it has meant '5000kB'")]
    pg.set(outbox_relay__max_retained=0)
    pg.wrapper = ["sh", "-c", 'exec "$@" -c outbox_relay.dead_retention=7', "sh"]
    pg.restart()
    assert listed("units") == [("outbox_relay.dead_retention = 7", "it has meant '7s'")]

    pg.execute("""INSERT INTO outbox.relay (relay_id, name, options, log_id)
                  SELECT 7, 'shop', '{}', log_id FROM outbox.installation;
                  INSERT INTO outbox.declared_queue (relay_id, queue, watched)
                  VALUES (7, 'a', 'dead letters'), (7, 'b', 'expiry'), (7, 'c', 'expiry'), (7, 'c', 'nothing')""")
    assert [name for name, _ in listed("queues")] == ['queue "a" of relay "shop"', 'queue "b" of relay "shop"']

    pg.execute("""CREATE SERVER d FOREIGN DATA WRAPPER outbox_relay OPTIONS (protocol 'redis', host '127.0.0.1', port '1');
                  CREATE SERVER mq FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1', port '1');
                  INSERT INTO outbox.relay (relay_id, name, options, log_id)
                  SELECT id, name, options::jsonb, log_id FROM outbox.installation,
                         (VALUES (8, 'split', '{"server": "d"}'), (9, 'named', '{"server": "d", "routing_key": "a"}'),
                                 (10, 'rabbit', '{"server": "mq"}')) AS r (id, name, options)""")
    assert [name for name, _ in listed("routing keys")] == ['relay "split"']

    pg.execute("""CREATE TABLE kept (); CREATE TABLE own ();
                  INSERT INTO outbox.pull (target, options, log_id, paused_at)
                  SELECT target::regclass, options::jsonb, log_id, now() FROM outbox.installation,
                         (VALUES ('kept', '{"keep_for": 172800}'), ('own', '{}')) AS p (target, options)""")
    assert [name for name, _ in listed("pulls")] == ['pull "public.kept"']


@pytest.mark.long
@pytest.mark.parametrize("way", ["update", "dump"])
def test_the_destinations_and_the_backlog_of_1_6_wait(make_server, command, receiver, way):
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1")
    current, pg.bin = pg.bin, releases.programs("1.6")
    pg.start().execute(f"CREATE EXTENSION outbox_relay; CREATE ROLE app; {FUNCTIONS}; {DESTINATIONS}")
    create_webhook(pg, receiver, "customer")
    pg.execute("SELECT outbox.pause_destination('webhook', 'customer'), outbox.pause_destination('relay', 'audit')")
    pg.execute(EMIT)
    wait_webhook(pg, "customer", "backlog = 4")
    check(pg, command, ("resting webhooks", 'webhook "customer"'))
    pg.run_client("pg_dump", "-f", pg.directory / "dump.sql")
    pg.bin = current
    releases.update(pg.restart())
    if way == "dump":
        dump, pg = pg.directory / "dump.sql", make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
        pg.psql("-c", "CREATE ROLE app", "-f", dump)

    pg.execute("SELECT outbox.resume_destination('webhook', 'customer'), outbox.resume_destination('relay', 'audit')")
    pg.execute("SELECT outbox.emit('e', '5', 'thing', 'key', workspace_id => '1')")
    wait_until(lambda: pg.execute(WAITING) == [*LACK_ROLE, ("webhook needs tenant", "webhook", "customer")])
    wait_webhook(pg, "customer", "backlog = 5")
    assert receiver.requests == pg.execute("TABLE calls") == []
    assert pg.value("SELECT options ->> 'role' FROM outbox.relay WHERE name = 'audit'") == "postgres"

    alter_webhook(pg, "customer", workspace_id=1)
    pg.execute("""SELECT outbox.alter_relay('audit', '{"role": "app"}')""")
    assert [request.json["payload"] for request in receiver.wait(3)] == [1, 3, 5]
    wait_until(lambda: pg.execute("TABLE calls") == [("app",)] * (5 if way == "update" else 1))


@pytest.mark.long
def test_each_default_that_has_delivered_goes_on_and_an_unused_one_is_listed(make_server, command, broker):
    def stats(column, dbname):
        return pg.value(f"SELECT {column} FROM outbox.stats()", dbname=dbname)

    broker.declare("shared.all")
    pg = make_server(outbox_relay__amqp_url=broker.url())
    current, pg.bin = pg.bin, releases.programs("1.6")
    pg.start()
    used = "postgres", "second"
    for name in "second", "unused":
        pg.execute(f"CREATE DATABASE {name}")
    for name in *used, "unused":
        pg.execute("CREATE EXTENSION outbox_relay" + f"; {EMIT}" * (name in used), dbname=name)
    wait_until(lambda: all(stats("confirmed", name) == 4 and pg.execute("TABLE outbox.progress", dbname=name) for name in used))
    command.use(pg)
    results = command.json("upgrade", "--check", "--all", code=7)
    assert [(result["database"], item["check"]) for result in results for item in result["items"]] == [("unused", "exchange")]

    pg.stop()
    pg.bin = current
    pg.start()
    for name in "second", "postgres", "unused":
        pg.execute("ALTER EXTENSION outbox_relay UPDATE", dbname=name)
        pg.execute(EMIT, dbname=name)
        wait_until(lambda dbname=name: stats("state = 'unconfigured' OR backlog = 0", dbname))
    assert [stats("backlog", name) for name in (*used, "unused")] == [0, 0, 4]
    broker.delete(queues=["shared.all"], exchanges=["outbox"])
