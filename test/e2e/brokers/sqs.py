"""What is particular to SQS. faults/conformance.py tests the guarantees, and sqs_keys.py the credentials."""

import json
import random
import threading
import time
from contextlib import closing

import psycopg
import pytest

from harness import handlers, processes
from harness.certificates import Authority
from harness.destinations import compare_with_log, wait_relay
from harness.pages import blocks, section
from harness.sqs import ACCOUNT, MAX_SIZE, Sqs, error
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    yield brokerless
    print(brokerless.log_text()[-4000:])


def for_batches(answer):
    return lambda request: answer(request) if "Entries" in request.json else None


def fail_entries(sqs, failure_of):
    """failure_of(event) is None, or the code and whether it is the sender's fault. Returns the accepted events."""
    def answer(request):
        result = {"Successful": [], "Failed": []}
        for entry in request.json["Entries"]:
            event = json.loads(entry["MessageBody"])
            if failure := failure_of(event):
                result["Failed"].append({"Id": entry["Id"], "Code": failure[0], "SenderFault": failure[1], "Message": "scripted"})
            else:
                result["Successful"].append({"Id": entry["Id"]})
                accepted.append((int(event["entity_id"]), event["payload"]["n"]))
        return 200, {}, json.dumps(result).encode()

    accepted, sqs.script = [], for_batches(answer)
    return accepted


def test_fields_become_at_most_ten_attributes(pg, sqs):
    sqs.attach(pg, body="payload", correlation_id="{entity_id}", header_templates={"kind": "{entity_type}"})
    headers = {f"h{number}": number for number in range(12)} | {"AWS.x": "", "a b": "é\uffff\x01", "id": "mine"}
    payload = {"text": "é\ufffe\uffff\x01\U0001f600"}
    event_id = pg.value("SELECT outbox.emit('t', %s, 'thing', '7', 'group', headers => %s)::text",
                        (json.dumps(payload), json.dumps(headers)))
    wait_relay(pg, "confirmed = 1")
    record, = sqs.read(sqs.route)
    others = json.loads(record.fields.pop("outbox-headers"))
    assert (json.loads(record.body), record.key) == (payload, "group")
    assert record.fields == {"id": event_id, "type": "t", "content-type": "application/json", "correlation-id": "7",
                             "entity-type": "thing", "entity-id": "7"}
    assert others.items() >= {"h11": "11", "AWS.x": "", "a b": headers["a b"], "outbox-header-id": "mine", "kind": "thing"}.items()
    assert sqs.batches()[0].json["Entries"][0]["MessageDeduplicationId"].startswith(event_id)


def test_a_fifo_queue_drops_a_repeated_request_but_no_replay_resend_or_other_relays_message(pg, sqs):
    def lose_the_response(request):
        sqs.forward(request)
        return error(400, "RequestThrottled")

    sqs.attach(pg, body="payload")
    sqs.script = for_batches(lose_the_response)
    event_id = pg.value("SELECT outbox.emit('t', '{}', 'thing', '1')::text")
    wait_until(lambda: len(sqs.batches()) >= 2)
    pg.execute("SELECT outbox.skip_event('relay', 'r', %s)", (event_id,))
    sqs.script = lambda request: None
    pg.execute("CALL outbox.drain_destination('relay', 'r')")
    pg.execute("SELECT outbox.resend('relay', 'r', %s)", (event_id,))
    wait_relay(pg, "(parked, dead) = (0, 0)")
    jobs = [pg.value("""SELECT outbox.replay('r', '{"from": "beginning"}')::text""") for _ in range(2)]
    pg.execute("SELECT outbox.create_relay('second', %s)",
               (json.dumps({"server": "d", "routing_key": sqs.route, "start": "beginning"}),))
    wait_until(lambda: pg.value("SELECT every(state = 'done') FROM outbox.jobs"))
    for relay in "r", "second":
        pg.execute("CALL outbox.drain_destination('relay', %s)", (relay,))
    found = [(record.body == b"{}", headers.get("outbox-late", ""), headers.get("outbox-replay", ""))
             for record in sqs.read(sqs.route) for headers in [json.loads(record.fields["outbox-headers"])]]
    assert sorted(found) == [(False, "", ""), (True, "", ""), *((True, "", job) for job in jobs), (True, "true", "")]


def test_every_key_has_a_valid_group_of_its_own(pg, sqs):
    sqs.attach(pg)
    keys = ["a/b:c", "x" * 128, "x" * 129, "two words", "é", "\x01", ""]
    for key in keys + keys + [None, None]:
        pg.execute("SELECT outbox.emit('t', '{}', 'thing', %s)", (key,))
    wait_relay(pg, "confirmed = 16")
    pairs = {(json.loads(record.body)["entity_id"], record.key) for record in sqs.read(sqs.route)}
    assert len(pairs) == len({group for _, group in pairs}) == len(keys) + 2
    assert {("a/b:c", "a/b:c"), ("x" * 128, "x" * 128), ("", f"hash-{0xcbf29ce484222325}")} <= pairs


def test_batches_are_full_up_to_the_size_limit(pg, sqs):
    handlers.emit(pg, 30)
    pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('é', size / 2)), 'thing', 'large' || n)"
               " FROM unnest(%s::int[]) WITH ORDINALITY AS s (size, n)", ([400_000] * 4 + [MAX_SIZE - 1000, MAX_SIZE - 100],))
    all_wait = threading.Event()

    def hold_the_lookup(request):
        if request.json.get("QueueName") == sqs.route:
            all_wait.wait(30)

    sqs.script = hold_the_lookup
    sqs.attach(pg, start="beginning", body="payload")
    wait_relay(pg, "dead = 1")      # the last event, so the sender has all others
    all_wait.set()
    wait_relay(pg, "(confirmed, dead) = (35, 1)")
    assert sorted(len(request.json["Entries"]) for request in sqs.batches()) == [1, 2, 2, 10, 10, 10]
    assert f"but SQS accepts {MAX_SIZE}" in pg.log_text()


@pytest.mark.parametrize("result, reason", [("''", "body is empty"), ("E'a\\x01'", "a character that SQS does not accept")])
def test_text_that_sqs_refuses_is_dead(pg, sqs, result, reason):
    pg.execute(f"""CREATE FUNCTION public.shape(event jsonb, destination text) RETURNS text LANGUAGE sql
                   RETURN CASE event ->> 'entity_id' WHEN '2' THEN {result} ELSE 'plain text' END""")
    sqs.attach(pg, transform="public.shape", transform_timeout="5s")
    handlers.emit(pg, 3)
    wait_relay(pg, f"(confirmed, dead) = (2, 1) AND last_error ~ '{reason}'")
    assert [record.body for record in sqs.read(sqs.route)] == [b"plain text"] * 2


def test_a_queues_lower_size_limit_kills_only_the_large_event(pg, sqs):
    sqs.create_queue(sqs.other_route, MaximumMessageSize="2048")
    pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', (i = 15)::int * 3000)), 'thing', i::text)"
               " FROM generate_series(1, 20) AS i")
    sqs.attach(pg, start="beginning", routing_key=sqs.other_route)
    wait_relay(pg, "(confirmed, parked, dead) = (19, 0, 1)")
    assert {int(record.key) for record in sqs.read(sqs.other_route)} == set(range(1, 21)) - {15}


def test_entries_that_fail_for_a_while_keep_their_order(pg, sqs):
    def failure_of(event):
        if event["id"] not in seen and chance.random() < 0.3:
            seen.add(event["id"])
            return chance.choice([("InternalError", False), ("ThrottlingException", True), ("KMS.ThrottlingException", True)])

    seen, chance = set(), random.Random(1)
    accepted = fail_entries(sqs, failure_of)
    sqs.attach(pg, ordering="pipelined")
    handlers.emit(pg, 3, 10)
    wait_relay(pg, "(confirmed, refused, reconnects) = (30, 0, 0)")
    assert seen and [[n for key, n in accepted if key == each] for each in (1, 2, 3)] == [list(range(1, 11))] * 3


def test_each_failed_entry_gets_its_own_outcome(pg, sqs):
    failures = {"1": ("InvalidMessageContents", True), "2": ("InternalError", False), "3": ("KMS.DisabledException", True)}
    accepted = fail_entries(sqs, lambda event: failures.get(event["entity_id"]))
    handlers.emit(pg, 5)
    sqs.attach(pg, start="beginning")
    wait_relay(pg, "(confirmed, parked, dead, reconnects) = (2, 2, 1, 0)")
    failures.clear()
    wait_relay(pg, "(confirmed, parked, dead) = (4, 0, 1)")
    assert sorted(accepted) == [(key, 1) for key in (2, 3, 4, 5)]


@pytest.mark.parametrize("answer", [error(400, "RequestThrottled"), error(403, "ThrottlingException"), (429, {}, b"")])
def test_throttling_slows_the_relay_and_uses_no_attempts(pg, sqs, answer):
    sqs.script = for_batches(lambda request: answer if len(sqs.batches()) <= 5 else None)
    sqs.attach(pg)
    handlers.emit(pg, 5, 2)
    assert compare_with_log(pg, sqs).duplicates == 0
    wait_relay(pg, "(refused, reconnects) = (0, 0)")
    times = [request.at for request in sqs.batches()]
    assert times[5] - times[0] > 1      # five pauses that double from 50 ms


def test_lasting_throttling_is_reported_also_while_another_queue_flows(pg, sqs):
    def is_reported():
        pg.execute("SELECT outbox.emit('t', '{}', headers => jsonb_build_object('suffix', %s::text))", (sqs.suffix,))
        return f'queue "{sqs.route}": RequestThrottled' in pg.log_text()

    sqs.create_queue(sqs.other_route)
    sqs.script = for_batches(lambda request: request.json["QueueUrl"].endswith(sqs.route) and error(400, "RequestThrottled"))
    sqs.attach(pg)
    handlers.emit(pg, 1)
    wait_until(is_reported, interval=0.2)
    wait_relay(pg, "confirmed > 5 AND state = 'blocked' AND detail ~ 'RequestThrottled'")


@pytest.mark.parametrize("code", ["InvalidParameterValueException", "InvalidAttributeValue"])
def test_an_invalid_parameter_of_every_request_kills_no_event(pg, sqs, code):
    sqs.script = for_batches(lambda request: error(400, code))
    sqs.attach(pg)
    handlers.emit(pg, 5)
    wait_relay(pg, "(parked, dead) = (5, 0)")
    sqs.script = lambda request: None
    compare_with_log(pg, sqs)


def test_a_slow_response_body_is_awaited(pg, sqs):
    def answer_slowly(request):
        def send(connection):
            _, _, body = sqs.forward(request)
            connection.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\nconnection: close\r\n\r\n" % len(body))
            time.sleep(2.5)
            connection.sendall(body)

        return send

    sqs.script = for_batches(answer_slowly)
    sqs.attach(pg)
    handlers.emit(pg, 1)
    wait_relay(pg, "(confirmed, reconnects) = (1, 0)", 20)


@pytest.mark.parametrize("answer", [
    error(500, "InternalFailure"), error(400, "SomethingNew"), (502, {}, b"<html>\xff"), (301, {"location": "/elsewhere"}, b""),
    (200, {}, b"<html>"), (200, {}, b'{"Successful": 1, "Failed": [null, {"Id": 1}]}'), (200, {}, b"[" * 100_000)],
    ids=["fault", "unknown code", "proxy", "redirect", "not JSON", "no entries", "large"])
def test_an_unexpected_answer_confirms_nothing_and_kills_nothing(pg, sqs, answer):
    sqs.script = for_batches(lambda request: answer)
    sqs.attach(pg)
    handlers.emit(pg, 5)
    wait_relay(pg, "last_error ~ 'could not send to SQS queue' AND (confirmed, backlog, parked, dead) = (0, 5, 0, 0)")
    sqs.script = lambda request: None
    compare_with_log(pg, sqs)
    assert {request.path for request in sqs.gateway.requests} == {"/"}


def test_a_lost_response_causes_no_duplicate_on_a_fifo_queue(pg, sqs):
    def lose_every_third(request):
        if len(sqs.batches()) % 3 == 0:
            sqs.forward(request)
            return 504, {}, b""

    sqs.script = for_batches(lose_every_third)
    sqs.attach(pg, ordering="pipelined")
    handlers.emit(pg, 10, 6)
    assert compare_with_log(pg, sqs).duplicates == 0
    assert sum(len(request.json["Entries"]) for request in sqs.batches()) > 60


def test_a_denied_queue_is_parked(pg, sqs, moto):
    user, password = moto.create_user("sqs:GetQueueUrl")
    sqs.attach(pg, user=user, password=password)
    handlers.emit(pg, 5, 2)
    wait_relay(pg, "parked = 10 AND last_error ~ 'AccessDenied'")
    assert "Allow sqs:GetQueueUrl and sqs:SendMessage" in pg.log_text()
    pg.execute(f"ALTER USER MAPPING FOR PUBLIC SERVER d OPTIONS (SET user '{sqs.user}', SET password '{sqs.password}')")
    compare_with_log(pg, sqs)


def test_a_deleted_queue_is_parked_and_an_invalid_name_is_dead(pg, sqs):
    sqs.attach(pg)
    handlers.emit(pg, 1)
    wait_relay(pg, "confirmed = 1")
    sqs.client.delete_queue(QueueUrl=sqs.batches()[0].json["QueueUrl"])
    handlers.emit(pg, 5)
    pg.execute("""SELECT outbox.emit('t', '{}', headers => '{"suffix": "/../x"}')""")
    wait_relay(pg, "(parked, dead) = (5, 1)")
    sqs.create_queue(sqs.route)
    wait_relay(pg, "(confirmed, parked) = (6, 0)")


def test_an_account_in_the_endpoint_replaces_the_lookup(pg, sqs, moto):
    user, password = moto.create_user("sqs:SendMessage", "sqs:SendMessageBatch")
    sqs.attach(pg, {"endpoint": f"{sqs.gateway.url}/{ACCOUNT}/"}, user, password)
    handlers.emit(pg, 1)
    compare_with_log(pg, sqs)
    assert sqs.batches()[0].json["QueueUrl"] == f"{sqs.gateway.url}/{ACCOUNT}/{sqs.route}"


def test_https_checks_the_certificate_whatever_the_settings(pg, moto):
    authority = Authority(pg.directory / "ca")
    pg.set(outbox_relay__tls_verify="off")
    with closing(Sqs(moto, certificate=authority.issue("sqs", "IP:127.0.0.1"))) as sqs:
        sqs.attach(pg)
        handlers.emit(pg, 5)
        wait_relay(pg, "last_error ~ 'could not connect to SQS: .*certificate'")
        pg.execute(f"ALTER SERVER d OPTIONS (ADD tls_ca_file '{authority.ca_file}')")
        compare_with_log(pg, sqs)


def test_an_idle_lane_sleeps_and_makes_no_calls(pg, sqs):
    sqs.attach(pg)
    handlers.emit(pg, 1)
    wait_relay(pg, "confirmed = 1")
    lane, = pg.pids("outbox_relay lane")
    calls, used = len(sqs.gateway.requests), processes.cpu_seconds(lane)
    pg.execute("SELECT pg_sleep(2)")
    assert len(sqs.gateway.requests) == calls and processes.cpu_seconds(lane) - used < 0.2


@pytest.mark.parametrize("options, message", [
    ({"routing_key": None}, 'needs the option "routing_key"'), ({"routing_key": "app.{entity_type}"}, "SQS queue name"),
    ({"body": "batch"}, "ten messages per request"), ({"body": "cloudevents-binary"}, "only ten attributes"),
    ({"body": "celery", "task": "a.b"}, "RabbitMQ"), ({"exchange": "x"}, "does not apply to protocol sqs"),
    ({"on_unroutable": "discard"}, "a denied queue as missing")])
def test_options_that_cannot_work_are_refused(pg, sqs, options, message):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=message):
        sqs.attach(pg, **options)


def test_the_documented_example_delivers(pg, sqs):
    (_, sql), *_ = blocks(section("how-to/sqs.md", "## Set up a relay"))
    sqs.create_queue("events.fifo")
    pg.execute(sql.replace("'AKIA...'", f"'{sqs.user}'").replace("'secret'", f"'{sqs.password}'")
               .replace("protocol 'sqs',", f"protocol 'sqs', endpoint '{sqs.gateway.url}',"))
    handlers.emit(pg, 1)
    assert wait_until(lambda: sqs.read("events.fifo"))[0].key == "1"
