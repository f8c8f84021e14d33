"""Webhooks, as a receiver and an operator see them."""

import json
from contextlib import closing

import psycopg
import pytest

from harness import handlers, processes
from harness.certificates import Authority
from harness.handlers import emit
from harness.pages import examples
from harness.receiver import Receiver, create_webhook, first_arrivals, hang, in_order, verified, wait_webhook
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    return brokerless


@pytest.mark.core
def test_every_request_verifies_also_during_rotation(pg, receiver, note):
    def send(count):
        pg.execute("""SELECT outbox.emit('t', '{"text": "é😀\\n"}')""")
        return receiver.wait(count)

    first = create_webhook(pg, receiver, "a", headers={"X-Token": "t"})
    send(1)
    second = pg.value("SELECT outbox.rotate_webhook_secret('a') ->> 'secret'")
    pg.execute("""SELECT outbox.alter_webhook('a', '{"body": "cloudevents"}')""")
    send(2)
    third = pg.value("SELECT outbox.rotate_webhook_secret('a', '0') ->> 'secret'")
    pg.execute("""SELECT outbox.alter_webhook('a', '{"body": "payload"}')""")
    requests = send(3)
    results = [verified(secret, requests) for secret in (first, second, third)]
    assert results == [[True, True, False], [False, True, False], [False, False, True]]
    assert requests[0].json["payload"] == requests[1].json["data"] == requests[2].json == {"text": "é😀\n"}
    assert len({(request.client_port, request.headers["x-token"]) for request in requests}) == 1
    note(f"before, during and after the overlap, by secret: {results}")


@pytest.mark.core
def test_an_endpoint_gets_only_its_tenants_events_and_its_own_pings(pg, receiver):
    pg.execute(handlers.SCHEMA)
    handlers.create_relay(pg)
    create_webhook(pg, receiver, "all", critical=True, event_types="!skip")
    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks'), outbox.emit('skip', '0', workspace_id => '1')")
    create_webhook(pg, receiver, "w", workspace_id=1)
    create_webhook(pg, receiver, "p", project_id="1")
    create_webhook(pg, receiver, "wp", workspace_id="1", project_id="2", event_types="t")
    pg.execute("SELECT outbox.emit('t', to_jsonb(concat(w, '/', p)), workspace_id => w, project_id => p)"
               " FROM unnest('{1,1,2,11,NULL}'::text[], '{1,2,1,2,NULL}'::text[]) AS t (w, p)")
    ping = pg.value("SELECT outbox.ping_webhook('wp'), outbox.resume_destination('relay', 'outbox.webhooks')")
    receiver.wait(11)
    assert {name: sorted(str(r.json["payload"]) for r in receiver.accepted(f"/{name}")) for name in ("w", "p", "wp")} == {
        "w": ["1/1", "1/2"], "p": ["1/1", "2/1"], "wp": ["1/2", "{'name': 'wp'}"]}
    assert wait_until(lambda: pg.execute("SELECT status FROM outbox.webhook_attempts WHERE message_id = %s", (ping,))) == [(200,)]
    pg.execute("CALL outbox.drain_destination('relay', 'audit')")
    assert handlers.calls(pg) == 6


def test_characters_outside_ascii_in_a_url_are_percent_encoded(pg, receiver):
    pg.execute("SELECT outbox.create_webhook('a', %s)", (receiver.url + "/é%20?team=é&mood=😀&done=%C3%A9",))
    emit(pg, 1)
    assert receiver.wait(1)[0].path == "/%C3%A9%20?team=%C3%A9&mood=%F0%9F%98%80&done=%C3%A9"


def test_redirects_fail_and_retry_after_and_the_rate_limit_are_honored(pg, receiver):
    answers = [(307, {"location": "/elsewhere"}, b""), (429, {"retry-after": 2}, b"\xff\x00"), (200, {}, b"x" * 5_000_000)]
    receiver.answer = lambda request: answers.pop(0) if answers else 204
    create_webhook(pg, receiver, "a", retry_schedule=[1, 600], max_rate=20)
    emit(pg, 1, 31)
    wait_webhook(pg, "a", "(delivered, failed, backlog, state) = (31, 2, 0, 'active')")
    requests = receiver.requests
    assert len({(request.path, request.headers["webhook-id"]) for request in requests[:3]}) == 1
    assert requests[2].at - requests[1].at >= 2 and requests[-1].at - requests[1].at >= 3.4
    assert pg.execute("SELECT status, count(*), max(response) FROM outbox.webhook_attempts GROUP BY 1 ORDER BY 1") == [
        (204, 10, ""), (307, 1, ""), (429, 1, "??")]


@pytest.mark.parametrize("status", [410, 500])
@pytest.mark.core("410")
def test_gone_or_lasting_failure_disables_the_endpoint_and_loses_nothing(pg, receiver, status):
    receiver.answer = lambda request: status if request.path == "/a" else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1 if status == 500 else 600])
    create_webhook(pg, receiver, "operator", event_types="outbox.webhook.disabled")
    emit(pg, 3, 5)
    assert receiver.wait(1)[0].json["payload"] == {"name": "a", "error": f"HTTP status {status}"}
    wait_webhook(pg, "a", "(state, backlog) = ('disabled', 15)")
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    assert first_arrivals(receiver.wait(15, "/a")) == in_order(3, 5)


@pytest.mark.core
def test_a_rejected_event_delays_only_its_key_and_can_be_resent(pg, receiver):
    receiver.answer = lambda request: 400 if (request.json["entity_id"], request.json["payload"]) == ("1", {"n": 1}) else 200
    create_webhook(pg, receiver, "a", retry_schedule=[3])
    emit(pg, 5, 10)
    wait_webhook(pg, "a", "(delivered, dead, backlog) = (49, 1, 0)")
    receiver.answer = lambda request: 200
    assert pg.value("SELECT outbox.resend('webhook', 'a')") == 1
    assert first_arrivals(receiver.wait(50)) == in_order(5, 10) | {"1": [*range(2, 11), 1]}
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhook_delivery") == 0)


def test_one_invalid_event_does_not_disable_a_quiet_endpoint(pg, receiver):
    receiver.answer = lambda request: 400 if request.json["payload"] == {"n": 1} else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    emit(pg, 1, 2)
    wait_webhook(pg, "a", "(state, delivered, dead) = ('active', 1, 1)")


def test_a_hanging_endpoint_holds_back_neither_others_nor_the_log(pg, receiver):
    receiver.answer = lambda request: hang if request.path == "/slow" else 200
    create_webhook(pg, receiver, "slow", timeout=60_000)
    create_webhook(pg, receiver, "fast")
    with pg.connect(autocommit=False) as open_transaction:
        open_transaction.execute("SELECT outbox.drop_webhook('slow')")
        emit(pg, 100, 30)
        assert first_arrivals(receiver.wait(3000)) == in_order(100, 30)
        pg.execute("CALL outbox.drain_destination('relay', 'outbox.webhooks')")
        wait_webhook(pg, "slow", "(backlog, deferred, dropped, failed) = (3000, 3000, 0, 0)")
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhook_deferred") == 0)


@pytest.mark.core
def test_a_private_address_is_refused_when_connecting(pg, receiver):
    pg.set(outbox_relay__webhook_allowed_networks=None)
    pg.restart()
    for host in "127.0.0.1", "localhost", "2130706433", "[::ffff:127.0.0.1]":
        pg.execute("SELECT outbox.create_webhook(%s, %s)", (host, f"http://{host}:{receiver.server_port}/"))
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhooks WHERE last_error ~ 'webhook_allowed_networks'") == 4)
    assert receiver.requests == []
    pg.set(outbox_relay__webhook_allowed_networks="127.0.0.1")
    wait_until(lambda: pg.execute("SELECT outbox.resume_destination('webhook', 'localhost')") and receiver.requests, interval=0.3)


def test_an_allowed_host_name_does_not_allow_its_address_for_others(pg, receiver):
    pg.set(outbox_relay__webhook_allowed_networks="LocalHost")
    pg.restart()
    for name, host in ("named", "localhost"), ("address", "127.0.0.1"), ("user", "localhost@127.0.0.1"):
        pg.execute("SELECT outbox.create_webhook(%s, %s)", (name, f"http://{host}:{receiver.server_port}/{name}"))
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhooks WHERE last_error ~ 'webhook_allowed_networks'") == 2)
    assert [request.path for request in receiver.wait(1)] == ["/named"]


def test_tls_is_verified_and_a_proxy_is_used(pg, receiver):
    authority = Authority(pg.directory / "ca")
    with closing(Receiver(authority.issue("right", "IP:127.0.0.1"))) as right, \
            closing(Receiver(authority.issue("wrong", "DNS:other.invalid"))) as wrong:
        for name, server in ("right", right), ("wrong", wrong):
            create_webhook(pg, server, name, retry_schedule=[1] * 100)
        emit(pg, 1)
        wait_webhook(pg, "right", "last_error ~ 'certificate'")
        pg.set(outbox_relay__webhook_ca_file=authority.ca_file)
        right.wait(1)
        wait_webhook(pg, "wrong", "last_error ~ 'subject name'")
        pg.execute("SELECT outbox.drop_webhook(name) FROM outbox.webhooks")
    with closing(Receiver()) as proxy:
        pg.set(outbox_relay__webhook_proxy=proxy.url.replace("//", "//user:hunter2@"))
        pg.restart()
        create_webhook(pg, receiver, "a")
        emit(pg, 1)
        assert proxy.wait(1)[0].path == f"{receiver.url}/a"
    assert "hunter2" not in pg.value("SHOW outbox_relay.webhook_proxy") + pg.log_text()


@pytest.mark.core
def test_bad_input_is_refused_and_secrets_stay_hidden(pg, receiver):
    url = receiver.url.replace("//", "//user:hunter2@") + "/hunter2"
    for bad_url, options in [("file:///hunter2", {}), (url + "\r\nX: y", {}), ("http:///hunter2", {}), (url, []),
                             (url, {"headers": {"A": "hunter2\r\nB: c"}}), (url, {"headers": {"A: hunter2": "c"}}),
                             (url, {"headers": {"Webhook-Id": "1"}}), (url, {"workspace_id": None}), (url, {"project_id": ""}),
                             (url, {"retry_schedule": []}), (url, {"body": "celery"})]:
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            pg.execute("SELECT outbox.create_webhook('a', %s, %s)", (bad_url, json.dumps(options)))
    receiver.answer = lambda request: (410, {}, request.path.encode())
    secret = pg.value("SELECT outbox.create_webhook('a', %s, %s) ->> 'secret'", (url, '{"headers": {"A": "hunter2"}}'))
    for statement in """alter_webhook('a', '{"workspace_id": ""}')""", "drop_relay('outbox.webhooks')":
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            pg.execute(f"SELECT outbox.{statement}")
    emit(pg, 1)
    wait_webhook(pg, "a", "state = 'disabled'")
    shown = pg.psql("-c", "SET ROLE pg_monitor; TABLE outbox.webhooks; SELECT outbox.metrics(), outbox.health(), outbox.stats()")
    assert "hunter2" not in shown + pg.log_text() and secret[6:] not in shown + pg.log_text()
    assert pg.execute("SELECT relname FROM pg_class WHERE relname ~ '^webhook' AND relkind IN ('r', 'v')"
                      " AND has_table_privilege('pg_monitor', oid, 'SELECT')") == [("webhooks",)]


def test_the_worker_and_libcurl_exist_only_while_there_is_a_webhook(pg, receiver):
    assert pg.pids("outbox_relay lane") == []
    create_webhook(pg, receiver, "a")
    emit(pg, 1)
    receiver.wait(1)
    lanes = pg.pids("outbox_relay lane")
    maps = [processes.run(["cat", f"/proc/{pid}/maps"]).stdout for pid in (pg.process.pid, *lanes, *processes.senders(*lanes))]
    assert ["libcurl" in text for text in maps] == [False, False, True]
    pg.execute("SELECT outbox.drop_webhook('a')")
    wait_until(lambda: not pg.pids("outbox_relay lane"))


@pytest.mark.parametrize("copy", ["dump", "template"])
def test_a_copy_sends_nothing_until_it_is_resumed(pg, receiver, copy):
    receiver.answer = lambda request: 500
    secret = create_webhook(pg, receiver, "a", retry_schedule=[1] * 100)
    emit(pg, 1)
    wait_webhook(pg, "a", "backlog = 1")
    pg.set(outbox_relay__databases="none")
    wait_until(lambda: not pg.pids("outbox_relay lane") + pg.pids("outbox_relay keeper"))
    receiver.answer = lambda request: 200
    pg.execute(f"CREATE DATABASE copy TEMPLATE {'postgres' if copy == 'template' else 'template0'}")
    if copy == "dump":
        pg.run_client("pg_dump", "-f", pg.directory / "dump")
        pg.psql("-f", pg.directory / "dump", dbname="copy")
    pg.set(outbox_relay__databases="copy")
    pg.execute("SELECT outbox.create_webhook('new', %s), outbox.emit('t', '{}')", (f"{receiver.url}/new",), "copy")
    assert [request.path for request in receiver.wait(1)] == ["/new"]
    assert pg.value("SELECT state FROM outbox.webhooks WHERE name = 'a'", dbname="copy") == "paused"
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')", dbname="copy")
    assert verified(secret, receiver.wait(2, "/a")) == [True, True]


def test_the_guides_python_function_verifies_a_request(pg, receiver):
    (code,) = examples("how-to/webhooks.md", "python")
    exec(code, names := {})
    secret = create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.ping_webhook('a')")
    (request,) = receiver.wait(1)
    assert [names["is_authentic"](secret, request.headers, body) for body in (request.body, request.body + b" ")] == [True, False]


def test_the_examples_of_the_guide_run(pg, receiver):
    for code in examples("how-to/webhooks.md"):
        pg.psql("-c", code.replace("https://example.com", receiver.url))
    assert receiver.wait(1)[0].json["event_type"] == "outbox.webhook.ping"
