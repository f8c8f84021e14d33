"""OAuth2, client certificates and a CA per webhook."""

import base64
import itertools
import json
import socket
import ssl
import time
from contextlib import closing
from textwrap import indent

import psycopg
import pytest

from harness import processes, releases, roles
from harness.certificates import Authority
from harness.handlers import emit
from harness.http_servers import Nginx, TokenServer
from harness.keycloak import Keycloak
from harness.receiver import Receiver, alter_webhook, create_webhook, first_arrivals, in_order, wait_webhook
from harness.waiting import wait_until

CLIENTS = {"ann": "ann's secret+/:%", "bob": "bob's secret"}
SHOWN = """SELECT concat((SELECT jsonb_agg(w) FROM outbox.webhooks AS w), (SELECT jsonb_agg(a) FROM outbox.webhook_attempts AS a),
                         (SELECT jsonb_agg(d) FROM outbox.destinations AS d), (SELECT jsonb_agg(s) FROM outbox.stats() AS s),
                         (SELECT jsonb_agg(p) FROM outbox.problems() AS p), outbox.metrics(), outbox.export_config())"""


@pytest.fixture
def pg(brokerless):
    return brokerless


@pytest.fixture
def tokens():
    """A token server that numbers its tokens."""
    with closing(Receiver()) as server:
        server.answer = lambda _: (200, {}, json.dumps({"access_token": f"token-no-{len(server.requests)}"}).encode())
        server.auth = {"token_url": server.url, "client_id": "me", "client_secret": "very secret"}
        yield server


@pytest.fixture(scope="module")
def authority(workdir):
    return Authority(workdir / "authority of webhooks")


def token_of(request):
    return request.headers["authorization"].removeprefix("Bearer ")


def pem(certificate):
    return {"certificate": certificate.cert_file.read_text(), "key": certificate.key_file.read_text()}


def refusal(code, reason, status=401):
    return status, {}, json.dumps({"error": code, "error_description": reason}).encode()


def token_errors(pg):
    wait_until(lambda: pg.value("SELECT every(last_error IS NOT NULL) FROM outbox.webhooks"), 20)
    return [error.removeprefix("could not get an access token: ")
            for error, in pg.execute("SELECT last_error FROM outbox.webhooks ORDER BY webhook_id")]


def assert_hidden(pg, *secrets):
    shown = pg.value(SHOWN) + pg.log_text()
    assert [secret for secret in secrets if secret in shown] == []


@pytest.mark.core
def test_one_token_serves_concurrent_requests_until_it_is_refused(pg, receiver, tokens):
    receiver.answer = lambda request: 401 if token_of(request) == "token-no-1" and len(receiver.requests) > 100 else 200
    create_webhook(pg, receiver, "w", auth=tokens.auth | {"scope": "a b", "audience": "https://api"}, log_requests=True)
    emit(pg, 50, 4)
    assert first_arrivals(receiver.wait(200)) == in_order(50, 4)
    wait_webhook(pg, "w", "(delivered, failed) = (200, 0)")
    assert [(request.body, request.headers["authorization"]) for request in tokens.requests] == [
        (b"grant_type=client_credentials&scope=a%20b&audience=https%3A%2F%2Fapi", "Basic bWU6dmVyeSUyMHNlY3JldA==")] * 2
    assert_hidden(pg, "very secret", "token-no")


def test_a_receiver_that_refuses_every_token_costs_only_one_more(pg, receiver, tokens):
    receiver.answer = lambda request: (401, {}, f"{'x' * 235} bad: {token_of(request)}".encode())
    create_webhook(pg, receiver, "w", auth=tokens.auth, retry_schedule=[3600])
    emit(pg, 20)
    wait_webhook(pg, "w", "(failed, last_error) = (20, 'HTTP status 401')")
    assert (len(tokens.requests), len(receiver.requests)) == (2, 21)
    assert_hidden(pg, "token-no")


def test_a_failure_of_the_token_server_is_named_and_uses_no_retry(pg, receiver, tokens):
    answers = {
        "HTTP status 401, invalid_client":
            (401, {}, b'{"error": "invalid_client", "error_description": "not very secret"}'),
        "HTTP status 500": (500, {}, b'{"error": "very secret"}'),
        "HTTP status 200, invalid_scope": refusal("invalid_scope", "very secret", 200),
        "HTTP status 502": (502, {}, b"[" * 60_000),
        "the response is not a JSON object with an access_token": (200, {}, b'<html>{"nested": {"access_token": "t"}}'),
        "the access_token does not fit into a header": (200, {}, b'{"access_token": "a\\r\\nInjected: 1"}'),
        "the token_type is not Bearer": (200, {}, b'{"access_token": "t", "token_type": "DPoP"}'),
        "the response is too large": (200, {}, b" " * 100_000)}
    tokens.answer = lambda request: [*answers.values()][int(request.path[1:])]
    for number in range(len(answers)):
        create_webhook(pg, receiver, str(number), auth=tokens.auth | {"token_url": f"{tokens.url}/{number}"})
    create_webhook(pg, receiver, "private", auth=tokens.auth | {"token_url": tokens.url.replace("127.0.0.1", "127.0.0.2")})
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT bool_and(state = 'failing') FROM outbox.webhooks"))
    assert pg.execute("SELECT last_error FROM outbox.webhooks ORDER BY name") == [
        (f"could not get an access token: {cause}",)
        for cause in [*answers, "address is not public, and not in outbox_relay.webhook_allowed_networks"]]
    assert pg.execute("SELECT DISTINCT attempts FROM outbox.webhook_delivery") == [(0,)]
    assert pg.value("SELECT every(last_error ~ 'access token' IS TRUE) FROM outbox.event, outbox.trace_event(event_id)")
    assert_hidden(pg, "very secret")
    tokens.answer = lambda request: (200, {}, b'{"a": [{"b": "}"}],\n"access_token": "a\\/b\\u002Bc", "expires_in": "3599"}')
    assert {token_of(request) for request in receiver.wait(len(answers))} == {"a/b+c"}


def test_a_token_server_may_want_the_credentials_in_the_body_and_further_parameters(pg, receiver, tokens):
    def answer(request):
        if "authorization" in request.headers:
            return refusal("invalid_request", "No ID", 400)
        return refusal("invalid_client", "Hx2Q9 is old") if b"Hx2Q9" in request.body else issue(request)

    issue, tokens.answer = tokens.answer, answer
    receiver.answer = lambda request: 401 if token_of(request) == "token-no-2" else 200
    auth = tokens.auth | {"client_secret": "a+/=", "parameters": {"resource": "https://api", "organization": 7}}
    create_webhook(pg, receiver, "w", auth=auth)
    emit(pg, 1)
    wait_webhook(pg, "w", "(delivered, failed) = (1, 0)")
    form = b"grant_type=client_credentials&resource=https%3A%2F%2Fapi&organization=7"
    assert [request.body for request in tokens.requests] == [form] + [form + b"&client_id=me&client_secret=a%2B%2F%3D"] * 2
    alter_webhook(pg, "w", auth=auth | {"parameters": {"api_key": "Hx2Q9"}})
    emit(pg, 1)
    assert token_errors(pg) == [
        "HTTP status 400, invalid_request; with the credentials in the body: HTTP status 401, invalid_client"]


def test_a_bearer_token_may_have_another_name(pg, receiver, tokens):
    types = ["BearerToken", "bearer", "JWT", "Application Access Token", None]
    tokens.answer = lambda each: (200, {}, json.dumps({"access_token": "t", "token_type": types[int(each.path[1:])]}).encode())
    for number in range(len(types)):
        create_webhook(pg, receiver, str(number), auth=tokens.auth | {"token_url": f"{tokens.url}/{number}"})
    emit(pg, 1)
    assert {request.headers["authorization"] for request in receiver.wait(len(types), timeout=20)} == {"Bearer t"}


def test_each_repair_after_a_403_fetches_a_token(pg, receiver, tokens):
    repairs = ["retry_now('webhook', 'w')", "resume_destination('webhook', 'w')", "ping_webhook('w')",
               f"alter_webhook('w', '{json.dumps({'auth': tokens.auth})}')"]
    for repair in repairs:
        outdated = f"token-no-{len(tokens.requests) + 1}"
        receiver.answer = lambda request, outdated=outdated: 403 if token_of(request) == outdated else 200
        create_webhook(pg, receiver, "w", auth=tokens.auth, retry_schedule=[3600])
        emit(pg, 1)
        wait_webhook(pg, "w", "last_error = 'HTTP status 403'")
        pg.execute(f"SELECT outbox.{repair}")
        if repair.startswith("alter"):
            pg.execute("SELECT outbox.emit('next', '{}')")
        wait_webhook(pg, "w", "(delivered, failed) = (1, 1)", 20)
        pg.execute("SELECT outbox.drop_webhook('w')")
    assert len(tokens.requests) == 2 * len(repairs)


def test_a_secret_with_a_line_end_is_tried_as_given(pg, receiver, tokens):
    tokens.answer = lambda _: 401
    create_webhook(pg, receiver, "w", auth=tokens.auth | {"client_secret": "s3cret\n"})
    emit(pg, 1)
    assert token_errors(pg) == ["HTTP status 401"]
    assert tokens.requests[1].body.endswith(b"=s3cret%0A")


def test_pem_may_have_a_byte_order_mark_comments_and_crlf(pg, authority):
    own = authority.issue("saved", "IP:127.0.0.1")
    ca, other = authority.ca_file.read_text(), authority.issue("unrelated").cert_file.read_text()
    forms = [lambda text: text.replace("\n", "\r\n"), "\ufeff{}".format, "# ours\n\n{}# end\n".format, str.strip]
    with closing(Receiver(own)) as receiver:
        receiver.socket.context.load_verify_locations(authority.ca_file)
        receiver.socket.context.verify_mode = ssl.CERT_REQUIRED
        for number, form in enumerate(forms):
            create_webhook(pg, receiver, str(number), ca=form(ca + other), auth={key: form(text) for key, text in pem(own).items()})
        create_webhook(pg, receiver, "comment", ca=other + indent(ca, "# "), auth=pem(own))
        emit(pg, 1)
        wait_webhook(pg, "comment", "last_error ~ 'SSL certificate'")
        assert len(receiver.wait(len(forms), timeout=20)) == len(forms)


def test_stored_pem_that_is_indented_is_named_and_its_events_arrive_after_the_repair(pg, authority):
    own = authority.issue("stored", "IP:127.0.0.1")
    ca, other = authority.ca_file.read_text(), authority.issue("unrelated").cert_file.read_text()
    stored = {'option "ca"': (other + indent(ca, "  "), pem(own)),
              "the client certificate": (ca, pem(own) | {"certificate": indent(pem(own)["certificate"], "  ")}),
              "the key of the client certificate": (ca, pem(own) | {"key": indent(pem(own)["key"], "  ")})}
    with closing(Receiver(own)) as receiver:
        for number, (authorities, auth) in enumerate(stored.values()):
            create_webhook(pg, receiver, str(number), ca=ca, auth=pem(own))
            pg.execute("UPDATE outbox.webhook SET options = options || %s, auth = %s"
                       " WHERE webhook_id = (SELECT outbox.lock_webhook(%s))",
                       (json.dumps({"ca": authorities}), json.dumps(auth), str(number)))
        emit(pg, 1)
        assert [error.partition(" is not valid PEM: ")[0] for error in token_errors(pg)] == [*stored]
        assert_hidden(pg, pem(own)["key"][100:140].split()[0])
        for number in range(len(stored)):
            alter_webhook(pg, str(number), ca=ca, auth=pem(own))
        assert len(receiver.wait(len(stored), timeout=20)) == len(stored)


@pytest.mark.parametrize("release", ["1.4", releases.LATEST])
def test_the_update_repairs_the_stored_pem_that_a_release_accepted(make_server, authority, release):
    pg = releases.install_catalog(make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start(), release)
    own = authority.issue("updated", "IP:127.0.0.1")
    ca = authority.issue("unrelated").cert_file.read_text() + authority.ca_file.read_text()
    intact = [str, lambda text: "\ufeff" + text.replace("\n", "\r\n"), "# Café\n\n{}\nsubject=a\n".format,
              lambda text: text + indent(text, "// ")]
    damaged = [lambda text: indent(text, "  "), lambda text: indent(text, "\xa0"), '"{}"'.format, lambda text: f"'{text.strip()}'",
               lambda text: text.replace("-\n-", "--"), lambda text: text.replace("\n", "\r"),
               lambda text: text.replace("\n", "\n \n"),
               lambda text: text.replace("-----END", "\n-----END"), lambda text: text.replace("\nMI", "\nM\u200bI")]
    with closing(Receiver(own)) as receiver:
        receiver.socket.context.load_verify_locations(authority.ca_file)
        receiver.socket.context.verify_mode = ssl.CERT_REQUIRED
        for number, form in enumerate(intact + damaged):
            pg.execute("INSERT INTO outbox.webhook (webhook_id, name, url, options, auth, log_id)"
                       " SELECT %s, %s, %s, %s, %s, log_id FROM outbox.installation",
                       (number + 1, str(number), receiver.url, json.dumps({"ca": form(ca)}),
                        json.dumps({key: form(text) for key, text in pem(own).items()})))
        releases.update(pg)
        assert pg.value("SELECT array_agg(options ->> 'ca' ORDER BY webhook_id) FROM outbox.webhook")[:len(intact)] == [
            form(ca) for form in intact]
        create_webhook(pg, receiver, "new", ca=ca, auth=pem(own))
        emit(pg, 1)
        assert len(receiver.wait(len(intact + damaged) + 1, timeout=20)) == len(intact + damaged) + 1


def test_health_warns_before_the_client_certificate_of_any_destination_expires(with_roles, receiver, authority):
    def warning():
        (reasons,), = roles.run(pg, "monitor", "SELECT reasons FROM outbox.health()")
        return "".join(reason for reason in reasons if "certificate expires" in reason)

    pg, host = with_roles, receiver.url.removeprefix("http://")
    made = authority.issue("expiring", days=1, old=True)
    pg.execute("SELECT outbox.create_webhook('w', %s, %s)", (f"https://{host}", json.dumps({"auth": pem(made)})))
    assert '1 of the destinations, such as webhook "w", whose client certificate expires at' in warning()
    alter_webhook(pg, "w", auth=pem(authority.issue("renewed", days=15)))
    assert warning() == ""
    pg.execute(f"""CREATE SERVER s FOREIGN DATA WRAPPER outbox_relay
                       OPTIONS (host '{host}', tls 'on', tls_cert_file '{made.cert_file}');
                   CREATE USER MAPPING FOR PUBLIC SERVER s OPTIONS (user 'a', password 'b');
                   CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS '';
                   SELECT outbox.create_relay('r', '{{"server": "s"}}'),
                          outbox.create_inbox('i', '{{"server": "s", "queue": "q", "handler": "handle"}}')""")
    assert '2 of the destinations, such as inbox "i"' in warning()
    pg.execute("DROP SERVER s CASCADE")
    assert warning() == ""
    pg.execute("SELECT outbox.create_relay('by_url')")
    pg.set(outbox_relay__amqp_url=f"amqps://{host}", outbox_relay__tls_cert_file=str(made.cert_file))
    wait_until(lambda: 'relay "by_url"' in warning(), 20)
    authority.issue("expiring", days=1)       # short-lived, and just renewed
    assert warning() == ""


def test_a_ping_that_a_transform_would_skip_is_sent_or_says_why_not(pg, receiver):
    pg.execute("CREATE FUNCTION document(event jsonb, destination text) RETURNS jsonb RETURN event #> '{payload,data}'")
    create_webhook(pg, receiver, "w", transform="document", body="batch")
    notices = []
    with pg.connect() as session:
        session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        session.execute("SELECT outbox.ping_webhook('w')")
        assert notices == ["the ping is sent only if the transform returns a body for it"]
        wait_webhook(pg, "w", "state = 'active' AND last_error = 'the ping was not sent: the transform returned nothing for it'")
        assert pg.execute("SELECT * FROM outbox.problems('0') WHERE problem ~ 'webhook'") == []
        receiver.answer = lambda _: (429, {"retry-after": "600"}, b"")
        alter_webhook(pg, "w", requests={"outbox.webhook.ping": "GET /health"})
        session.execute("SELECT outbox.ping_webhook('w')")
        wait_webhook(pg, "w", "backoff_until IS NOT NULL")
        assert [(request.method, request.path) for request in receiver.requests] == [("GET", "/w/health")]
        session.execute("SELECT outbox.ping_webhook('w')")
        assert [notice.partition(",")[0] for notice in notices[1:]] == ["the ping waits for the webhook's backoff"]


def test_a_ping_keeps_a_valid_token_while_the_token_server_is_down(pg, receiver, tokens):
    create_webhook(pg, receiver, "w", auth=tokens.auth)
    emit(pg, 1)
    receiver.wait(1)
    tokens.answer = lambda _: 503
    pg.execute("SELECT outbox.ping_webhook('w')")
    assert (token_of(receiver.wait(2)[1]), len(tokens.requests)) == ("token-no-1", 2)


def test_only_a_lasting_outage_of_the_token_server_disables_a_webhook(pg, receiver, tokens):
    issue = tokens.answer
    failures = {"/short": iter([500]), "/lasting": itertools.repeat(500)}
    tokens.answer = lambda request: next(failures[request.path], issue(request))
    receiver.answer = lambda _: 400
    for name in "short", "lasting":
        create_webhook(pg, receiver, name, auth=tokens.auth | {"token_url": f"{tokens.url}/{name}"}, retry_schedule=[1, 1],
                       event_types=["t"])
    emit(pg, 1)
    wait_webhook(pg, "short", "(dead, state) = (1, 'active')")
    wait_webhook(pg, "lasting", "(dead, backlog, state) = (0, 1, 'disabled')")


def test_auth_is_stored_apart_and_exported_only_with_the_secrets(with_roles, receiver, tokens):
    pg = with_roles
    create_webhook(pg, receiver, "w", auth=tokens.auth)
    assert alter_webhook(pg, "w", max_rate=5) == {"max_rate": 5}
    assert "secret" not in str(roles.run(pg, "monitor", "TABLE outbox.webhooks"))
    assert pg.execute("SELECT * FROM outbox.apply_config(outbox.export_config())") == []
    exported = pg.value("SELECT outbox.export_config(true)")
    assert exported["webhooks"]["w"]["auth"] == tokens.auth
    alter_webhook(pg, "w", auth=None)
    assert pg.value("SELECT outbox.export_config(true)")["webhooks"]["w"]["auth"] is None
    assert pg.execute("SELECT changed FROM outbox.apply_config(%s)", (json.dumps(exported),)) == [(["auth"],)]
    emit(pg, 1)
    assert token_of(receiver.wait(1)[0]) == "token-no-1"
    alter_webhook(pg, "w", auth=tokens.auth | {"client_secret": "new"})
    emit(pg, 1)
    assert token_of(receiver.wait(2)[1]) == "token-no-2"


def test_invalid_credentials_are_refused_at_the_call_without_quoting_them(pg, authority):
    good, other = pem(authority.issue("good")), pem(authority.issue("other"))
    encrypted = processes.run(["openssl", "pkey", "-in", str(authority.directory / "good.key"), "-aes128", "-passout", "pass:word"])
    oauth = {"token_url": "https://example.com", "client_id": "me", "client_secret": "SECRET"}
    for options, error in [
            ({"auth": "Bearer SECRET"}, "must be an object"), ({"auth": {}}, "is incomplete"),
            ({"auth": {"client_secret": "SECRET"}}, "is incomplete"), ({"auth": {"key": good["key"]}}, "is incomplete"),
            ({"auth": oauth | {"token_url": "SECRET.example"}}, "invalid token_url"),
            ({"auth": oauth | {"parameters": "key=SECRET"}}, "object"),
            ({"auth": oauth | {"parameters": {"key=SECRET": ""}}}, "a name must"),
            ({"auth": oauth | {"parameters": {"key": ["SECRET"]}}}, "must be a string"),
            ({"auth": oauth | {"parameters": {"client_secret": "SECRET"}}}, "belongs directly"),
            ({"auth": oauth | {"parameters": {"grant_type": "password"}}}, "always client_credentials"),
            ({"auth": oauth, "headers": {"authorization": "SECRET"}}, "is set twice"),
            ({"auth": good | {"key": other["key"]}}, "does not belong"),
            ({"auth": good | {"key": encrypted.stdout}}, "has a passphrase"),
            ({"auth": good | {"key": "/etc/SECRET.key"}}, "not its path"),
            ({"auth": good | {"certificate": good["certificate"].replace("\n", "\\n")}}, "the text of the file"),
            ({"auth": good | {"certificate": good["certificate"] + other["certificate"][:500]}}, "not valid PEM"),
            ({"auth": good | {"key": good["key"][:500]}}, "key of the client certificate is not valid PEM"),
            ({"auth": good | {"key": indent(good["key"], "  ")}}, "Remove indentation"),
            ({"ca": good["certificate"] + indent(other["certificate"], "  ")}, "not valid PEM: no start line"),
            ({"ca": good["certificate"].strip() + other["certificate"]}, "not valid PEM: bad end line"),
            ({"ca": good["certificate"].replace("-----END", "\n-----END")}, "not valid PEM(?!: the broker)"),
            ({"auth": pem(authority.issue("old", expired=True))}, "has expired"),
            ({"ca": good["certificate"] + good["key"]}, "contains a private key"), ({"ca": "ca.pem"}, "not valid PEM")]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=error) as raised:
            pg.execute("SELECT outbox.create_webhook('w', 'https://example.com', %s)", (json.dumps(options),))
        assert "SECRET" not in str(raised.value) and "MII" not in str(raised.value)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="need HTTPS"):
        pg.execute("SELECT outbox.create_webhook('w', 'http://example.com', %s)", (json.dumps({"auth": good}),))


def test_nginx_sees_each_webhooks_own_certificate_and_a_ca_is_trusted_by_no_other(pg, receiver, authority):
    own, stranger = authority.issue("nginx", "IP:127.0.0.1"), Authority(pg.directory / "stranger")
    ca = authority.ca_file.read_text()
    with Nginx(pg.directory / "nginx", listen="ssl", server=f"""
            ssl_certificate "{own.cert_file}"; ssl_certificate_key "{own.key_file}"; ssl_client_certificate "{authority.ca_file}";
            ssl_verify_client on;
            location / {{ proxy_set_header X-Client $ssl_client_s_dn; proxy_pass {receiver.url}; }}""") as nginx:
        nginx.url = nginx.url.replace("http", "https")
        clients = {name: pem(authority.issue(name)) for name in CLIENTS}
        for name, auth in clients.items():
            create_webhook(pg, nginx, name, auth=auth, ca=ca)
        create_webhook(pg, nginx, "anonymous", ca=ca)
        create_webhook(pg, nginx, "unknown", auth=pem(stranger.issue("ann")), ca=ca)
        create_webhook(pg, nginx, "no_ca", auth=clients["ann"])
        create_webhook(pg, nginx, "plain")
        create_webhook(pg, nginx, "wrong_ca", auth=clients["ann"], ca=stranger.ca_file.read_text())
        create_webhook(pg, nginx, "expired", auth=clients["ann"], ca=ca)
        pg.execute("UPDATE outbox.webhook SET auth = %s WHERE webhook_id = (SELECT outbox.lock_webhook('expired'))",
                   (json.dumps(pem(authority.issue("expired", expired=True))),))
        emit(pg, 20, 5)
        assert {(request.path, request.headers["x-client"]) for request in receiver.wait(200)} == {
            ("/ann", "CN=ann"), ("/bob", "CN=bob")}
        wait_until(lambda: pg.value("SELECT count(last_error) = 6 FROM outbox.webhooks"))
        errors = dict(pg.execute("SELECT name, last_error FROM outbox.webhooks"))
        assert errors["expired"] == "HTTP status 400; the client certificate has expired"
        assert errors["anonymous"] == errors["unknown"] == "HTTP status 400"
        for name in "no_ca", "plain", "wrong_ca":       # the wording depends on the version of libcurl
            assert "SSL certificate problem" in errors[name] or "SSL certificate OpenSSL verify result" in errors[name]
        assert_hidden(pg, "PRIVATE KEY", clients["ann"]["key"][100:140].split()[0])
        alter_webhook(pg, "anonymous", auth=clients["bob"])
        assert first_arrivals(receiver.wait(100, "/anonymous")) == in_order(20, 5)


def test_expiry_revocation_and_an_outage_of_a_real_token_server_lose_nothing(pg, receiver, note):
    def answer(request):
        try:
            return 200 if server.accepts(token_of(request), request.path[1:]) else 401
        except OSError:
            return 401

    def send_round():
        rounds.append(emit(pg, 10, first=len(rounds) + 1))

    def round_arrives():
        send_round()
        receiver.wait(20 * len(rounds), timeout=120)

    rounds, receiver.answer = [], answer
    with TokenServer(pg.directory / "oidc", CLIENTS, lifetime=4) as server:
        for name in CLIENTS:
            create_webhook(pg, receiver, name, auth=server.auth(name), retry_schedule=[1] * 20 + [3600])
        round_arrives()
        time.sleep(4)
        round_arrives()
        server.revoke(token_of(receiver.accepted("/ann")[-1]), "ann")
        round_arrives()
        server.stop()
        send_round()
        wait_until(lambda: pg.value("SELECT bool_and(last_error ~ '^could not get an access token: .*onnect') IS TRUE"
                                    " AND count(last_error) = 2 FROM outbox.webhooks"))
        server.start()
        round_arrives()
    used = {name: {token_of(request) for request in receiver.requests if request.path == f"/{name}"} for name in CLIENTS}
    ports = {name: {request.client_port for request in receiver.requests if request.path == f"/{name}"} for name in CLIENTS}
    assert all(first_arrivals(receiver.accepted(f"/{name}")) == in_order(10, 5) for name in CLIENTS)
    assert not used["ann"] & used["bob"] and not ports["ann"] & ports["bob"] and len(used["ann"]) >= 4
    assert pg.value("SELECT sum(dead) FROM outbox.webhooks") == 0
    assert_hidden(pg, "s secret", *used["ann"], *used["bob"])
    note(f"100 events in order, {len(used['ann'] | used['bob'])} tokens,"
         f" {len(receiver.requests) - len(receiver.accepted())} times 401")


def test_token_servers_that_hang_delay_none_of_a_thousand_other_webhooks(pg, receiver, note):
    """The hanging requests outlast the test, so the others can only arrive beside them."""
    clients = {str(number): f"secret {number}" for number in range(1000)}
    with TokenServer(pg.directory / "oidc", clients) as server, socket.create_server(("127.0.0.1", 0), backlog=1024) as silent:
        hangs = server.auth("0") | {"token_url": f"http://127.0.0.1:{silent.getsockname()[1]}"}
        webhooks = {f"hangs{number}": hangs for number in range(100)} | {name: server.auth(name) for name in clients}
        pg.execute("SELECT count(outbox.create_webhook(key, %s || key, jsonb_build_object('auth', value, 'timeout', 60000)))"
                   " FROM jsonb_each(%s)", (f"{receiver.url}/", json.dumps(webhooks)))
        began = time.time()
        emit(pg, 1, 2)
        requests = receiver.wait(2000)
        assert pg.value("SELECT sum(failed) FROM outbox.webhooks") == 0
        assert len({(request.path, token_of(request)) for request in requests}) == len({*map(token_of, requests)}) == 1000
        assert all(server.accepts(token_of(request), request.path[1:]) for request in requests[-20:])
    note(f"1,000 tokens and 2,000 requests in {requests[-1].at - began:.1f} s, beside 100 token requests that hang")


@pytest.mark.long
def test_a_role_that_keycloak_grants_after_a_403_takes_effect(pg, receiver, note):
    def answer(request):
        claims = json.loads(base64.urlsafe_b64decode(token_of(request).split(".")[1] + "=="))
        assert claims["exp"] - claims["iat"] > 3000
        return 200 if "writer" in claims["realm_access"]["roles"] else 403

    secret, receiver.answer = "Zq+8/Kw7Xv3Tj==", answer
    with Keycloak(pg.directory / "keycloak") as keycloak:
        keycloak.admin("/roles", {"name": "writer"})
        auth = keycloak.create_client("retried", secret)
        create_webhook(pg, receiver, "retried", auth=auth, retry_schedule=[3600])
        create_webhook(pg, receiver, "unattended", auth=keycloak.create_client("unattended", secret), retry_schedule=[5] * 20)
        create_webhook(pg, receiver, "secret", auth=auth | {"client_secret": secret + "x"})
        create_webhook(pg, receiver, "scope", auth=auth | {"scope": "unknown"})
        emit(pg, 1)
        errors = token_errors(pg)
        assert errors == ["HTTP status 403", "HTTP status 403", "HTTP status 401, unauthorized_client",
                          "HTTP status 400, invalid_scope"]
        for client in "retried", "unattended":
            keycloak.grant(client, "writer")
        granted = time.time()
        pg.execute("SELECT outbox.retry_now('webhook', 'retried')")
        retried, unattended = receiver.wait(1, "/retried", 20)[0], receiver.wait(1, "/unattended", 90)[0]
    assert len({*map(token_of, receiver.requests)}) == 4
    assert_hidden(pg, secret, token_of(retried))
    note(f"{errors}; delivered {retried.at - granted:.1f} s after the grant with a retry, {unattended.at - granted:.0f} s without")
