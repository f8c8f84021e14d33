"""What lets a webhook call an HTTP API: methods and paths, batches, trace headers, and patience with a rate limiter."""

import itertools
import json
import time
import urllib.parse
from collections import defaultdict

import psycopg
import pytest

from harness.handlers import emit
from harness.http_servers import Nginx
from harness.receiver import alter_webhook, create_webhook, first_arrivals, in_order, verified, wait_webhook
from harness.waiting import wait_until

TRACE = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "tracestate": "a=50% off,b@c=x"}


@pytest.fixture
def pg(brokerless):
    return brokerless


def emit_one(pg, event_type, entity_id=None, **headers):
    return pg.value("SELECT outbox.emit(%s, '{}', 'thing', %s, 'one key', headers => %s)",
                    (event_type, entity_id, json.dumps(headers)))


def numbers_by_key(requests):
    """Of batches, with duplicates."""
    numbers = defaultdict(list)
    for event in itertools.chain.from_iterable(request.json for request in requests):
        numbers[event["entity_id"]].append(event["payload"]["n"])
    return numbers


@pytest.mark.core
def test_the_most_specific_pattern_gives_the_method_and_a_path_below_the_url(pg, receiver):
    requests = {"*": "PATCH /any", "a.*": "PUT /a/{entity_id}/?by={headers.by}", "a.gone": "DELETE /a/{entity_id}",
                "a.g*": "GET /é"}
    secret = create_webhook(pg, receiver, "w", requests=requests)
    alter_webhook(pg, "w", url=f"{receiver.url}/v1/?key=1#part")
    for event_type in "a.new", "a.gone", "a.get", "b":
        emit_one(pg, event_type, "../x?y=#z %2e&é", by="a&b=c")
    receiver.wait(4)
    pg.execute("SELECT outbox.ping_webhook('w')")
    value = "..%2Fx%3Fy%3D%23z%20%252e%26%C3%A9"
    assert [(each.method, each.path, bool(each.body), "content-type" in each.headers) for each in receiver.wait(5)] == [
        ("PUT", f"/v1/a/{value}/?key=1&by=a%26b%3Dc", True, True), ("DELETE", f"/v1/a/{value}?key=1", False, False),
        ("GET", "/v1/%C3%A9?key=1", False, False), ("PATCH", "/v1/any?key=1", True, True), ("POST", "/v1/?key=1", True, True)]
    assert all(verified(secret, receiver.requests))


def test_a_pattern_for_a_verb_wins_over_one_for_a_table_and_a_misspelled_one_gets_a_notice(pg, receiver):
    pg.execute("CREATE TABLE documents (id int PRIMARY KEY); SELECT outbox.track('documents')")
    create_webhook(pg, receiver, "w", requests={"documents.*": "POST /d", "*.deleted": "DELETE /d/{entity_id}"})
    pg.execute("INSERT INTO documents VALUES (1); DELETE FROM documents")
    assert [request.method for request in receiver.wait(2)] == ["POST", "DELETE"]
    notices = []
    with pg.connect() as session:
        session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        session.execute("""SELECT outbox.alter_webhook('w', '{"requests": {"documents.delete": "DELETE /d/{entity_id}"}}')""")
        assert notices == ['no rule makes events that match "documents.delete"']
        for verb in "delete", "removed":        # the session must not keep the former types
            session.execute("SELECT outbox.alter_rule('documents', %s)", (json.dumps({"verbs": {"delete": verb}}),))
            session.execute("""SELECT outbox.alter_webhook('w', '{"event_types": "documents.delete"}')""")
    assert notices.count('no rule makes events that match "documents.delete"') == 2


def test_a_waiting_event_has_every_field_of_a_new_path_and_no_delete_is_sent_with_an_empty_one(pg, receiver):
    changes = {"type": ({}, "PUT /{event_type}"), "id": ({}, "PUT /x?id={entity_id}"),
               "header": ({"requests": {"t": "PUT /x"}}, "PUT /x?tenant={headers.tenant}"),
               "key": ({"requests": {"t": "PUT /x"}}, "PUT /{ordering_key}"),
               "kept": ({"requests": {"t": "PUT /x/{ordering_key}"}}, "PUT /{ordering_key}"),
               "optional": ({"requests": {"t": "PUT /x"}}, "PUT /x?of={workspace_id}"),
               "delete": ({"requests": {"t": "PUT /x"}}, "DELETE /x?of={workspace_id}")}
    for name, (options, _) in changes.items():
        create_webhook(pg, receiver, name, **options)
    pg.execute("SELECT outbox.pause_destination('webhook', name) FROM outbox.webhooks")
    emit_one(pg, "t", "7", tenant="acme")
    wait_until(lambda: pg.value("SELECT sum(backlog) FROM outbox.webhooks") == len(changes))
    for name, (_, request) in changes.items():
        alter_webhook(pg, name, requests={"t": request})
    pg.execute("SELECT outbox.resume_destination('webhook', name) FROM outbox.webhooks")
    wait_until(lambda: pg.value("SELECT sum(backlog) = 0 FROM outbox.webhooks"))
    assert sorted(request.path for request in receiver.requests) == [
        "/header/x?tenant=acme", "/id/x?id=7", "/kept/one%20key", "/key/one%20key", "/optional/x?of=", "/type/t"]
    assert pg.execute("SELECT name, error ~ 'empty' FROM outbox.dead_letters") == [("delete", True)]


def test_an_event_without_a_valid_path_is_dead_and_can_be_resent_after_a_correction(pg, receiver):
    create_webhook(pg, receiver, "w", requests={"t": "DELETE /all/{entity_id}"})
    for entity_id in None, "", ".", "..", "x" * 3000, "good":
        emit_one(pg, "t", entity_id)
    wait_webhook(pg, "w", "(dead, delivered, state) = (5, 1, 'active')")
    assert [request.path for request in receiver.requests] == ["/w/all/good"]
    assert pg.execute("SELECT error, count(*) FROM outbox.dead_letters GROUP BY 1 ORDER BY 1") == [
        ("the path segment {entity_id} would be . or ..", 2), ("the path segment {entity_id} would be empty", 2),
        ("the path would be longer than 2048 bytes", 1)]
    alter_webhook(pg, "w", requests={"t": "DELETE /all/{entity_type}"})
    pg.execute("SELECT outbox.resend('webhook', 'w')")
    assert [request.path for request in receiver.wait(6)[1:]] == ["/w/all/thing"] * 5


def test_a_resource_that_is_gone_neither_fails_its_delete_nor_disables_the_webhook(pg, receiver):
    receiver.answer = lambda request: int(request.path[-3:])
    create_webhook(pg, receiver, "w", requests={"delete": "DELETE /{entity_id}", "put": "PUT /{entity_id}"}, retry_schedule=[3600])
    for event_type, status in ("delete", "404"), ("delete", "410"), ("put", "410"):
        emit_one(pg, event_type, status)
    wait_webhook(pg, "w", "(delivered, failed, state) = (2, 1, 'failing')")
    assert pg.execute("SELECT status FROM outbox.webhook_attempts WHERE error IS NOT NULL") == [(410,)]
    alter_webhook(pg, "w", requests={"put": "PUT /200"})
    wait_webhook(pg, "w", "(delivered, state) = (3, 'active')")


def test_invalid_options_are_refused(pg):
    for options, error in [
            ({"requests": {"t": "POST https://example.com/"}}, "a path that begins with / must follow"),
            ({"requests": {"t": "POST"}}, "a path that begins with / must follow"),
            ({"requests": {"t": "/path"}}, "must begin with POST"),
            ({"requests": {"t": "PUT /a/../b"}}, "must not contain the segments"),
            ({"requests": {"t": "PUT /a HTTP/1.1"}}, "must be percent-encoded"),
            ({"requests": {"t": "PUT /{id}"}}, 'unknown field "id"'),
            *(({"requests": {"t": f"PUT /{field}"}}, "write a field as") for field in (":id", "${entity_id}", "{{entity_id}}")),
            ({"requests": {"!t": "PUT /a"}}, "cannot exclude"),
            ({"batch_events": 10}, 'needs "body": "batch"'),
            ({"body": "batch", "batch_events": 10_001}, "from 1 to 10000"),
            ({"max_rate": 0}, "from 0.001"), ({"max_rate": "nan"}, "from 0.001")]:
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=error):
            pg.execute("SELECT outbox.create_webhook('w', 'https://example.com', %s)", (json.dumps(options),))


@pytest.mark.core
def test_batches_keep_their_limits_and_the_order_of_each_key(pg, receiver):
    secret = create_webhook(pg, receiver, "count", body="batch", batch_events=40)
    create_webhook(pg, receiver, "bytes", body="batch", batch_body_size="2kB")
    emit(pg, 30, 20)
    for name in "count", "bytes":
        wait_webhook(pg, name, "(delivered, backlog) = (600, 0)")
        assert numbers_by_key(receiver.accepted(f"/{name}")) == in_order(30, 20)
    batches = receiver.accepted("/count")
    assert max(len(request.json) for request in batches) == 40 and all(verified(secret, batches))
    assert 1500 < max(len(request.body) for request in receiver.accepted("/bytes")) <= 2048
    assert len({request.headers["webhook-id"] for request in batches}) == len(batches)


def test_a_batch_has_one_route_and_no_event_overtakes_another_of_its_key(pg, receiver):
    pg.execute("CREATE FUNCTION n(event jsonb, text) RETURNS jsonb LANGUAGE sql RETURN event -> 'payload'")
    create_webhook(pg, receiver, "w", body="batch", transform="n", linger="1s",
                   requests={"put": "POST /d", "delete": "DELETE /d/{entity_id}"})
    pg.execute("SELECT outbox.emit(type, to_jsonb(n), 'thing', key) FROM unnest('{put, put, delete, put, put}'::text[],"
               " '{a, b, a, a, b}'::text[]) WITH ORDINALITY AS e (type, key, n)")
    assert [(request.path, request.body) for request in receiver.wait(3)] == [
        ("/w/d", b"[1,2,5]"), ("/w/d/a", b""), ("/w/d", b"[4]")]


def test_linger_collects_the_events_of_several_commits(pg, receiver):
    pg.execute("CREATE FUNCTION same(event jsonb, text) RETURNS jsonb LANGUAGE sql RETURN event")
    create_webhook(pg, receiver, "plain", body="batch", batch_events=3, linger="1 min")
    create_webhook(pg, receiver, "transformed", body="batch", batch_events=3, linger="1 min", transform="same")
    for number in 1, 2, 3:
        emit(pg, 1, first=number)
        time.sleep(0.1)
    assert [numbers_by_key([request]) for request in receiver.wait(2, timeout=30)] == [in_order(1, 3)] * 2


@pytest.mark.parametrize("refusal", [(429, {"Retry-After": "1"}, b""), 503, (403, {"Retry-After": "1"}, b"")],
                         ids=["429", "503", "403"])
def test_a_receiver_that_limits_its_rate_keeps_getting_large_batches(pg, receiver, refusal):
    receiver.answer = lambda request: refusal if any(request.at - each.at < 0.9 for each in receiver.accepted()) else 200
    create_webhook(pg, receiver, "w", body="batch")
    emit(pg, 1, 300)
    wait_webhook(pg, "w", "delivered = 300", 60)
    assert numbers_by_key(receiver.accepted()) == in_order(1, 300)
    assert len(receiver.accepted()) <= 16 and len(receiver.requests) <= 40


@pytest.mark.parametrize("status", [400, 502])
def test_one_bad_event_among_ten_thousand_is_the_only_dead_letter(pg, receiver, note, status):
    def is_bad(event):
        return (event["entity_id"], event["payload"]["n"]) == ("777", 5)

    receiver.answer = lambda request: status if any(map(is_bad, request.json)) else 200
    create_webhook(pg, receiver, "w", body="batch", batch_events=100, retry_schedule=[1, 1])
    emit(pg, 1000, 10)
    wait_webhook(pg, "w", "(delivered, dead, backlog) = (9999, 1, 0)", 120)
    expected = in_order(1000, 10)
    expected["777"].remove(5)
    assert numbers_by_key(receiver.accepted()) == expected
    (event_id, payload, attempts), = pg.execute("SELECT event_id, payload::jsonb, attempts FROM outbox.dead_letters")
    alone = [request for request in receiver.requests if [event["event_id"] for event in request.json] == [event_id]]
    assert is_bad(payload) and attempts == len(alone)
    assert pg.execute("SELECT state, last_error FROM outbox.trace_event(%s) WHERE kind = 'webhook'", (event_id,)) == [
        ("dead", f"HTTP status {status}")]
    note(f"{len(receiver.accepted())} batches accepted, {len(receiver.requests) - len(receiver.accepted())} refused, 1 dead letter")


def test_an_event_can_be_skipped_while_its_batch_is_in_flight(pg, receiver):
    receiver.answer = lambda request: wait_until(lambda: pg.value("SELECT dead = 1 FROM outbox.webhooks")) and 200
    create_webhook(pg, receiver, "w", body="batch", timeout="1 min")
    emit(pg, 1, 3)
    second = wait_until(lambda: receiver.requests)[0].json[1]["event_id"]
    wait_webhook(pg, "w", "backlog = 3")
    pg.execute("SELECT outbox.skip_event('webhook', 'w', %s)", (second,))
    wait_webhook(pg, "w", "(delivered, dead, backlog) = (2, 1, 0)")


def test_the_trace_context_is_sent_unchanged_and_to_a_tenant_only_on_request(pg, receiver):
    webhooks = {"own": {}, "off": {"trace_headers": False}, "tenant": {"workspace_id": "w"},
                "asked": {"workspace_id": "w", "trace_headers": True},
                "templates": {"header_templates": {name: f"{{headers.{name}}}" for name in TRACE}}}
    for name, options in webhooks.items():
        create_webhook(pg, receiver, name, critical=True, **options)
    with pg.connect() as session:
        for name, value in TRACE.items():
            session.execute("SELECT set_config(%s, %s, false)", (f"outbox_relay.{name}", value))
        session.execute("SELECT outbox.emit('t', '{}', workspace_id => 'w')")
    sent = {request.path[1:]: {name: value for name, value in request.headers.items() if name in TRACE}
            for request in receiver.wait(5)}
    assert sent == {"own": TRACE, "off": {}, "tenant": {}, "asked": TRACE, "templates": TRACE}
    pg.execute("SELECT outbox.emit('t', '{}', headers => %s)", (json.dumps({"traceparent": "x\r\nInjected: 1"}),))
    assert not any({"traceparent", "injected"} & request.headers.keys() for request in receiver.wait(8)[5:])


@pytest.mark.parametrize("burst", ["burst=20 nodelay", ""], ids=["burst", "evenly"])
def test_events_that_a_rate_limiter_refuses_with_503_do_not_wait_for_their_schedule(pg, receiver, note, burst):
    with Nginx(pg.directory / "nginx", f"location / {{ limit_req zone=all {burst}; proxy_pass {receiver.url}; }}",
               "limit_req_zone $server_port zone=all:1m rate=20r/s;") as nginx:
        create_webhook(pg, nginx, "w")
        emit(pg, 300)
        requests = receiver.wait(300, timeout=200)      # the schedule's second delay is five minutes
    assert first_arrivals(requests) == in_order(300, 1)
    note(f"300 events in {requests[-1].at - requests[0].at:.0f} s, {pg.value('SELECT failed FROM outbox.webhooks')} refusals")


def test_an_event_that_alone_gets_503_follows_its_schedule_and_dies(pg, receiver):
    receiver.answer = lambda request: 503 if request.json["event_type"] == "bad" else 200
    create_webhook(pg, receiver, "w", retry_schedule=[1, 2])
    emit_one(pg, "bad")
    wait_until(lambda: emit(pg, 3) or pg.value("SELECT dead FROM outbox.webhooks"), interval=0.2)
    times = [request.at for request in receiver.requests if request.status == 503]
    assert 2 <= len(times) <= 3 and all(later - earlier >= delay for earlier, later, delay in zip(times, times[1:], (1, 2)))


def test_max_rate_may_be_below_one_request_a_second(pg, receiver):
    create_webhook(pg, receiver, "w", max_rate=0.4)
    emit(pg, 1)
    receiver.wait(1)
    began = pg.value("SELECT extract(epoch FROM min(created_at))::float8 FROM outbox.event")
    emit(pg, 2)
    assert receiver.wait(3)[-1].at - began >= 4.9


def test_a_long_wait_for_max_rate_survives_a_restart_and_ends_with_a_new_rate(pg, receiver):
    create_webhook(pg, receiver, "slow", max_rate=0.001)
    emit(pg, 2)
    wait_webhook(pg, "slow", "delivered = 1 AND backoff_until > now() + '10 min'")
    pg.restart()
    create_webhook(pg, receiver, "other")
    emit(pg, 1)
    wait_webhook(pg, "other", "delivered = 1")
    assert len(receiver.accepted("/slow")) == 1
    alter_webhook(pg, "slow", max_rate=None)
    wait_webhook(pg, "slow", "delivered = 3")


LOGINS = ["", "u:p@", "u:p@ss@", "me@example.com:pä ss@", "u:100%@", "u:%00@", "@"]
HOSTS = ["example.com", "EXAMPLE.com.", "a_b.example", "münchen.example", "example.com:8080", "example.com:", "a:b:80",
         "example..com", ".example.com", "*.example.com",
         "<host>", "{host}", "$HOST", "example.com,example.org", "example.com;", "example.com)",
         "(example.com", "example.com'", "exa%6dple.com", "example.com%20", "a\u2013b.example", "example.com\u00a0",
         "example.com\u2026",
         "203.0.114.7", "203.0.114.256", "203.0.114.010", "203.000.114.007", "[2606:4700::1]", "[2606:4700::1]:81", "[2606:4700::1",
         "2606:4700::1", "[example.com]", "[2606:4700::1]x", "[2606:4700:::1]"]
RESTS = ["", "/", "?a=b", "#top", "/a|b{c}[d]^`\"<>", "/ü?ü=%"]


def meaning(url):
    parts = urllib.parse.urlsplit(url)
    host = ".".join(str(int(label)) if label.isdigit() else label for label in parts.hostname.rstrip(".").split("."))
    return host.encode("idna"), parts.port or 80, urllib.parse.unquote(parts.path) or "/", urllib.parse.unquote(parts.query)


def test_a_url_is_either_refused_or_requested_as_it_was_meant(pg, receiver, note):
    """The receiver is the proxy, so it sees what libcurl has made of each URL, and nothing leaves this machine."""
    pg.set(outbox_relay__webhook_proxy=receiver.url)
    urls = [f"http://{login}{host}/x" for login in LOGINS for host in HOSTS]
    urls += [f"HTTP://{host}{rest}" for host in HOSTS for rest in RESTS]
    accepted = {}
    with pg.connect() as session:
        for name, url in enumerate(urls):
            try:
                session.execute("SELECT outbox.create_webhook(%s, %s, %s)",
                                (str(name), url, json.dumps({"headers": {"name": name}})))
                accepted[str(name)] = url
            except psycopg.errors.InvalidParameterValue:
                pass
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT bool_and(delivered + failed > 0) FROM outbox.webhooks"), 60)
    failures = pg.execute("SELECT name, last_error FROM outbox.webhooks WHERE failed > 0")
    assert [(accepted[name], error) for name, error in failures] == []
    assert {accepted[each.headers["name"]]: meaning(each.path) for each in receiver.requests} == {
        url: meaning(url) for url in accepted.values()}
    assert {"http://u:p@ss@münchen.example/x", "http://[2606:4700::1]:81/x"} <= {*accepted.values()}
    note(f"{len(accepted)} of {len(urls)} URLs accepted, and each requested as it was meant")


def test_a_session_that_began_with_one_webhook_does_not_scan_them_all_for_each(pg, receiver):
    rows_read = """SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
                    WHERE relname IN ('webhook', 'webhook_pkey', 'webhook_state', 'webhook_state_pkey')"""
    create_webhook(pg, receiver, "first")
    pg.execute("VACUUM ANALYZE")
    with pg.connect() as session, session.transaction():
        session.execute("SELECT outbox.health()")
        session.execute("SELECT count(outbox.create_webhook(i::text, %s)) FROM generate_series(1, 1200) AS i", (receiver.url,))
        session.execute("SELECT outbox.health()")
        assert session.execute(rows_read).fetchone()[0] < 50 * 1200
