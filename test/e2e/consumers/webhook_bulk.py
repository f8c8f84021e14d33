"""Bulk APIs: batches as lines, and failures that a response reports under status 200."""

import json

import psycopg
import pytest

from harness.handlers import emit
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until


@pytest.mark.core
def test_the_results_of_an_event_are_lines_that_stay_in_one_request(brokerless, receiver):
    pg = brokerless
    pg.execute(r"""CREATE FUNCTION lines(event jsonb, destination text) RETURNS SETOF text LANGUAGE sql
                   AS $$ VALUES (E'a\nb\n'), (''), (event ->> 'entity_id') $$;
                   CREATE FUNCTION number(event jsonb, destination text) RETURNS text LANGUAGE sql RETURN event ->> 'entity_id';
                   CREATE TABLE t (id int PRIMARY KEY, value json); SELECT outbox.track('t')""")
    batches = {"batch_events": 2, "linger": 1000}
    create_webhook(pg, receiver, "lines", body="ndjson", transform="lines", **batches)
    create_webhook(pg, receiver, "envelopes", body="ndjson", **batches)
    create_webhook(pg, receiver, "array", body="batch", transform="number", **batches)
    pg.execute(r"INSERT INTO t VALUES (1, E'[1,\r\n2]'), (2, '3')")
    lines, envelopes, array = (receiver.wait(1, path)[0] for path in ("/lines", "/envelopes", "/array"))
    assert (lines.body, lines.headers["content-type"]) == (b"a\nb\n1\na\nb\n2\n", "application/x-ndjson")
    assert [json.loads(line)["payload"]["data"]["value"] for line in envelopes.body.splitlines()] == [[1, 2], 3]
    assert (array.body, array.headers["content-type"]) == (b"[1,2]", "application/json")


def test_a_response_succeeds_only_if_its_error_member_is_readable_and_empty(brokerless, receiver):
    pg = brokerless
    good = [f'{{"items": [{{"errors": true, "text": "{"}" * 1000}"}}], "errors": {value}}}'
            for value in ("false", "null", "0", "[ ]", "{}", '""')]
    bad = [*(f'{{"errors": {value}}}' for value in ("true", "2", "[[]]", '[""]', '{"a": 0}', '"no"')),
           "", "<html>", '{"a": {"errors": false}}', '[{"errors": false}]', '{"errors": ', '{"errors": false}' + " " * 70_000]
    receiver.answer = lambda request: (200, {}, (good + bad)[int(request.path[2:])].encode())
    for number in range(len(good + bad)):
        create_webhook(pg, receiver, f"w{number:02}", error_member="errors", retry_schedule=[3600])
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT bool_and(delivered + failed > 0) FROM outbox.webhooks"))
    assert pg.execute("SELECT delivered FROM outbox.webhooks ORDER BY name") == [(1,)] * len(good) + [(0,)] * len(bad)
    assert pg.value("SELECT max(length(response)) FROM outbox.webhook_attempts") == 256
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="top-level member"):
        create_webhook(pg, receiver, "path", error_member="$.errors")


@pytest.mark.parametrize("body", ["ndjson", "batch"])
def test_a_batch_fails_if_its_response_reports_errors_although_no_option_names_a_member(brokerless, receiver, body):
    pg = brokerless
    good = ["", "Ok.", "{}", '{"errors": false}', '{"errors": []}', '{"a": {"errors": true}}', '{"ok": 1}\n{"ok": 1}\n',
            json.dumps({"echo": "." * 100_000})]
    bad = ['{"errors": true}', '{"errors": ["no"]}', f'{{"took": "{"." * 1000}", "errors": true}}', '{"errors": true, "items": [',
           json.dumps({"errors": True, "echo": "." * 100_000})]
    receiver.answer = lambda request: (200, {}, (good + bad)[int(request.path[2:])].encode())
    for number in range(len(good + bad)):
        create_webhook(pg, receiver, f"w{number:02}", body=body, retry_schedule=[3600])
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT bool_and(delivered + failed > 0) FROM outbox.webhooks"))
    assert pg.execute("SELECT delivered FROM outbox.webhooks ORDER BY name") == [(1,)] * len(good) + [(0,)] * len(bad)


def test_the_response_to_a_batch_has_room_for_each_item(brokerless, receiver):
    receiver.answer = lambda request: (200, {}, json.dumps({"errors": False, "items": ["." * 500] * 200}).encode())
    create_webhook(brokerless, receiver, "w", body="ndjson", batch_events=200, linger="1 min")
    emit(brokerless, 200)
    wait_webhook(brokerless, "w", "delivered + failed > 0")
    assert brokerless.execute("SELECT delivered, failed FROM outbox.webhooks") == [(200, 0)]


@pytest.mark.core
def test_a_batch_with_a_refused_item_is_split(brokerless, receiver):
    def answer(request):
        return 200, {}, json.dumps({"errors": b'"entity_id":"7"' in request.body}).encode()

    receiver.answer = answer
    create_webhook(brokerless, receiver, "w", body="ndjson", error_member="errors", retry_schedule=[3600])
    emit(brokerless, 20)
    wait_webhook(brokerless, "w", "(delivered, backlog) = (19, 1) AND last_error ~ 'reports a failure'")


def test_an_item_succeeds_only_with_a_status_that_says_so(brokerless, receiver):
    pg = brokerless
    good = ['[{"status": 201}]', '[ {"index": {"error": {"reason": "}],\\"", "status": 400}, "status": 200} } ]',
            '[{"status": "200"}]',
            '[{"index": {"status": 409}}]', '[{"delete": {"status": 404}}]', '[{"status": 200}, {"status": 409}]']
    bad = ["[]", "[{}]", "[200]", "null", '[{"index": {"status": 404}}]', '[{"update": {"status": 409}}]', '[{"status": 410}]',
           '[{"status": 200}, {"status": 500}]', '[{"status": 200}', '[{"a": {"b": {"status": 200}}}]', '{"a": {"status": 200}}']
    receiver.answer = lambda request: (200, {}, b'{"errors": true, "items": %s}' % (good + bad)[int(request.path[2:])].encode())
    for number in range(len(good + bad)):
        create_webhook(pg, receiver, f"w{number:02}", items_member="items", error_member="errors", retry_schedule=[3600])
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT bool_and(delivered + failed > 0) FROM outbox.webhooks"))
    assert pg.execute("SELECT delivered, state FROM outbox.webhooks ORDER BY name") == (
        [(1, "active")] * len(good) + [(0, "failing")] * len(bad))


def test_a_failed_item_is_shown_as_the_receiver_wrote_it(brokerless, receiver):
    item = '{"status" : 400, "id": 123456789012345678901234567890, "at": 1.10}'
    receiver.answer = lambda _: (200, {}, f'{{"items": [ {item} ]}}'.encode())
    create_webhook(brokerless, receiver, "w", items_member="items", retry_schedule=[3600])
    emit(brokerless, 1)
    wait_until(lambda: brokerless.execute("SELECT response FROM outbox.webhook_attempts") == [(item,)], 10)


@pytest.mark.core("1")
@pytest.mark.parametrize("items_per_event", [1, 2])
def test_the_events_behind_a_failed_item_are_sent_again_after_it(brokerless, receiver, items_per_event):
    def answer(request):
        events = [(event["entity_id"], event["payload"]["n"]) for event in request.json]
        statuses = [500 if event == ("3", 2) and not is_repaired else 200 for event in events]
        taken.extend(event for event, status in zip(events, statuses) if status == 200)
        return 200, {}, json.dumps({"items": [{"status": each} for each in statuses for _ in range(items_per_event)]}).encode()

    pg, taken, is_repaired, receiver.answer = brokerless, [], False, answer
    create_webhook(pg, receiver, "w", body="batch", items_member="items", linger=300)
    emit(pg, 5, 3)
    wait_webhook(pg, "w", "(delivered, backlog) = (13, 2) AND last_error ~ 'item has status 500'")
    assert items_per_event > 1 or len(receiver.requests) == 1
    wait_until(lambda: pg.execute("TABLE outbox.retries"))
    is_repaired = True
    pg.execute("SELECT outbox.retry_now('webhook', 'w')")
    wait_webhook(pg, "w", "(delivered, backlog) = (15, 0)")
    assert taken[-2:] == [("3", 2), ("3", 3)]


def test_a_ping_does_not_excuse_the_events_of_its_batch(brokerless, receiver):
    receiver.answer = lambda request: (200, {}, json.dumps({"items": [
        {"status": 500 if event["event_type"] == "t" else 200} for event in request.json]}).encode())
    create_webhook(brokerless, receiver, "w", body="batch", items_member="items", linger=500)
    brokerless.execute("SELECT outbox.ping_webhook('w'), outbox.emit('t', '{}')")
    wait_webhook(brokerless, "w", "(delivered, failed, backlog) = (1, 1, 1)", 10)


def test_a_truncation_needs_no_item_but_fails_with_a_failed_one(brokerless, receiver):
    pg, bodies = brokerless, iter([b'{"items": [{"status": 500}]}', b'{"deleted": 0}'])
    receiver.answer = lambda request: (200, {}, next(bodies))
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t')")
    create_webhook(pg, receiver, "w", mirror=True, body="ndjson", items_member="items", retry_schedule=[3600])
    pg.execute("TRUNCATE t")
    wait_until(lambda: pg.execute("TABLE outbox.retries"), 10)
    pg.execute("SELECT outbox.retry_now('webhook', 'w')")
    wait_webhook(pg, "w", "(delivered, failed, backlog) = (1, 1, 0)", 10)


def test_a_request_without_items_fails_only_with_a_failure_in_either_member(brokerless, receiver):
    good = ["OK", '{"message": "\\ud800", "errors": false}', '{"deleted": 0}',
            '{"id": 1, "items": [{"sku": "a"}, {"status": "shipped"}, {"status": 3}]}',
            '{"errors": false, "items": [1, 2]}', '{"items": [{"status": 200}]}']
    conflicts = ['{"items": [{"status": 409}]}', '{"errors": true, "items": [{"delete_by_query": {"status": 409}}]}']
    missing = ['{"errors": true, "items": [{"status": 404}]}']
    bad = ['{"items": [{"status": 500}]}', '{"items": [{"sku": "a"}, {"status": 400}]}', '{"errors": true}',
           '{"errors": true, "items": [{"status": 200}]}', '{"errors": true, "items": [{"sku": "a"}]}',
           '{"items": [{"status": 404}, {"status": 500}]}', '{"message": "\\ud800", "errors": true}']
    pg, bodies = brokerless, good + conflicts + missing + bad
    receiver.answer = lambda request: (200, {}, bodies[int(request.path[-2:])].encode())
    pg.execute("""CREATE TABLE deleted (id int PRIMARY KEY); INSERT INTO deleted VALUES (1); SELECT outbox.track('deleted');
                  CREATE TABLE truncated (id int PRIMARY KEY); SELECT outbox.track('truncated')""")
    options = {"mirror": True, "body": "ndjson", "items_member": "items", "error_member": "errors", "retry_schedule": [3600]}
    for number in range(len(bodies)):
        create_webhook(pg, receiver, f"d{number:02}", event_types="deleted.*", requests={"*": f"DELETE /{number:02}"}, **options)
        create_webhook(pg, receiver, f"p{number:02}", event_types="deleted.created", **options)
        create_webhook(pg, receiver, f"t{number:02}", event_types="truncated.*", **options)
    pg.execute("DELETE FROM deleted; TRUNCATE truncated; SELECT outbox.ping_webhook(name) FROM outbox.webhooks WHERE name ~ '^p'")
    wait_until(lambda: pg.value("SELECT bool_and(delivered + failed > 0) FROM outbox.webhooks"))
    delivered = pg.execute("SELECT left(name, 1), substr(name, 2)::int FROM outbox.webhooks WHERE delivered > 0 ORDER BY name")
    accepted = {"d": good + conflicts + missing, "p": good + conflicts, "t": good}
    assert [(kind, bodies[number]) for kind, number in delivered] == [(kind, body) for kind in accepted for body in accepted[kind]]
