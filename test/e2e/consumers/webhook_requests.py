"""Imported secrets, further headers and the request log: what lets an existing receiver stay as it is."""

import base64
import hashlib
import hmac
import json

import psycopg
import pytest

from harness import node
from harness.handlers import emit
from harness.receiver import alter_webhook, create_webhook, verified, wait_webhook
from harness.waiting import wait_until

GITHUB = {"name": "X-Hub-Signature-256", "prefix": "sha256="}
OCTOKIT = """([secret, requests]) => {
    const { verify } = require("@octokit/webhooks-methods");
    return Promise.all(requests.map(([body, signature]) => verify(secret, body, signature))) }"""


@pytest.fixture
def pg(brokerless):
    return brokerless


def digest(secret, request):
    return hmac.new(secret.encode(), request.body, hashlib.sha256).digest()


def test_receivers_of_other_products_accept_every_request(pg, receiver, note):
    checks = {
        "plane": ("plane_wh_" + "0123456789abcdef" * 2, "X-Plane-Signature",
                  lambda secret, request: request.headers["x-plane-signature"] == digest(secret, request).hex()),
        "github": ("It's a Secret to Everybody ☃", GITHUB,
                   lambda secret, request: request.headers["x-hub-signature-256"] == "sha256=" + digest(secret, request).hex()),
        "shopify": ("shpss_" + "f" * 100, {"name": "X-Shopify-Hmac-Sha256", "encoding": "base64"},
                    lambda secret, request: base64.b64decode(request.headers["x-shopify-hmac-sha256"]) == digest(secret, request)),
    }
    receiver.answer = lambda request: 200 if checks[request.path[1:]][2](checks[request.path[1:]][0], request) else 401
    for name, (secret, header, _) in checks.items():
        assert create_webhook(pg, receiver, name, secret=secret, signature_header=header) == secret
    pg.execute("SELECT count(outbox.emit('t', to_jsonb(repeat(E'é😀\\n\"', i * i)))) FROM generate_series(0, 99) AS i")
    assert len(receiver.wait(300)) == len(receiver.requests)
    signed = [(request.body.decode(), request.headers["x-hub-signature-256"]) for request in receiver.accepted("/github")]
    assert all(node.call(OCTOKIT, [checks["github"][0], signed]))
    for name, (secret, _, _) in checks.items():
        assert all(verified(base64.b64encode(secret.encode()).decode(), receiver.accepted(f"/{name}")))
        note(f"{name}: {len(receiver.accepted('/' + name))} of 100 requests accepted")


def test_a_secret_is_rotated_to_an_imported_one_and_back(pg, receiver):
    def send():
        emit(pg, 1)
        count = len(secrets)
        return receiver.wait(count)[count - 1]

    unpadded = "whsec_" + base64.b64encode(bytes(range(100))).decode().rstrip("=")
    secrets = [create_webhook(pg, receiver, "a", signature_header="S")]
    requests = [send()]
    for options in ({"secret": unpadded}, {"secret": unpadded}, {"secret": unpadded, "overlap": "0"},
                    {"secret": "whsec_" + "A" * 32, "overlap": "0"}):
        assert alter_webhook(pg, "a", **options) == {"signature_header": "S"}
        secrets.append(options["secret"])
        requests.append(send())
    secrets.append(pg.value("SELECT outbox.rotate_webhook_secret('a') ->> 'secret'"))
    requests.append(send())
    assert [request.headers["s"] for request in requests] == [digest(*pair).hex() for pair in zip(secrets, requests)]
    assert verified(secrets[0], requests) == [True, True, True, False, False, False]
    assert verified(unpadded + "==", requests) == [False, True, True, True, False, False]
    assert verified(secrets[4], requests) == [False, False, False, False, True, True]


@pytest.mark.core
def test_templates_keep_event_text_inside_its_header_also_after_a_restart(pg, receiver):
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", headers={"Literal": "{event_type}"}, header_templates={
        "Kind": "{{{event_type}}} {entity_type}", "Delivery": "{delivery_id}", "Custom": "{headers.tag}",
        "Empty": "{project_id}", "Long": "{entity_id}"})
    event_id = pg.value("SELECT outbox.emit(%s, '{}', %s, repeat('x', 3000), headers => %s)",
                        ("a\r\nInjected: 1", "é\x01{delivery_id}", json.dumps({"tag": "1\n\n2"})))
    wait_webhook(pg, "a", "failed = 1")
    pg.restart()
    receiver.answer = lambda request: 200
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    for request in receiver.requests[0], receiver.wait(1)[0]:
        assert {name: request.headers.get(name) for name in "literal kind delivery custom empty long injected".split()} == {
            "literal": "{event_type}", "kind": "{a%0D%0AInjected:%201} %C3%A9%01{delivery_id}", "delivery": str(event_id),
            "custom": "1%0A%0A2", "empty": None, "long": None, "injected": None}


def test_a_waiting_event_gets_the_headers_of_the_current_options(pg, receiver):
    create_webhook(pg, receiver, "a", header_templates={"A": "{event_type}", "B": "{event_type}"})
    pg.execute("SELECT outbox.pause_destination('webhook', 'a'), outbox.emit('t', '{}')")
    wait_webhook(pg, "a", "backlog = 1")
    alter_webhook(pg, "a", header_templates={"B": "changed"}, headers={"A": "literal"})
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    assert [receiver.wait(1)[0].headers[name] for name in "ab"] == ["literal", "changed"]


def test_the_request_log_is_bounded_and_has_no_credentials(pg, receiver):
    receiver.answer = lambda request: 500 if request.json["event_type"] == "bad" else 200
    create_webhook(pg, receiver, "a", secret="hunter2", signature_header="S", log_requests=True,
                   headers={"Authorization": "hunter2"}, header_templates={"T": "hunter2 {event_type}"})
    create_webhook(pg, receiver, "quiet")
    pg.execute("SELECT count(outbox.emit(type, to_jsonb(repeat('é', 1000 * i))))"
               " FROM unnest('{good, bad}'::text[]) AS type, generate_series(0, 24) AS i")
    wait_webhook(pg, "a", "delivered = 25 AND failed >= 25")
    rows = pg.execute("SELECT message_id::text, request_headers, request_body FROM outbox.webhook_attempts WHERE name = 'a'")
    bodies = {request.headers["webhook-id"]: request.body for request in receiver.requests}
    assert len(rows) == 30
    for message_id, headers, body in rows:
        assert body == bodies[message_id][:16384].decode(errors="ignore")
        assert headers.pop("webhook-timestamp").isdigit() and headers.pop("webhook-event-type") in ("good", "bad")
        assert headers == {"content-length": str(len(bodies[message_id])), "content-type": "application/json",
                           "webhook-id": message_id} | dict.fromkeys(["Authorization", "T", "S", "webhook-signature"], "[redacted]")
    alter_webhook(pg, "a", log_requests=None)
    wait_until(lambda: pg.value("SELECT count(request_headers) + count(request_body) FROM outbox.webhook_attempts") == 0)


def test_bad_options_are_refused_and_an_imported_secret_stays_hidden(pg, receiver):
    create_webhook(pg, receiver, "a", secret="hunter2")
    for options in [{"secret": ""}, {"secret": 1}, {"secret": ["hunter2"]}, {"secret": "hunter2\n"}, {"secret": "hunter2" * 200},
                    {"Secret": "hunter2"}, {"signature_header": {}}, {"signature_header": "A: b"},
                    {"signature_header": "Webhook-Signature"}, {"signature_header": {"name": "S", "prefix": "\r\nA: "}},
                    {"signature_header": {"name": "S", "encoding": "base32"}},
                    {"signature_header": {"name": "S", "key": "hunter2"}},
                    {"signature_header": "S", "headers": {"s": "hunter2"}}, {"header_templates": {"A": "{nothing}"}},
                    {"header_templates": {"A": "\r\nB: {event_type}"}}, {"header_templates": {"Host": "{entity_id}"}},
                    {"header_templates": {f"H{i}": "{event_type}" for i in range(17)}}]:
        for change in lambda: create_webhook(pg, receiver, "b", **options), lambda: alter_webhook(pg, "a", **options):
            with pytest.raises(psycopg.errors.InvalidParameterValue) as error:
                change()
            assert error.value.diag.message_hint and "hunter2" not in str(error.value)
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        alter_webhook(pg, "a", secret=None)
    assert pg.value("SELECT options FROM outbox.webhook") == {}
    assert "hunter2" not in pg.log_text() + str(pg.execute("SELECT outbox.export_config(), * FROM outbox.webhooks"))
    assert pg.value("SELECT outbox.export_config(secrets => true) #>> '{webhooks, a, secret}'") == "hunter2"
