"""Webhooks whose receivers fail, and what the operator learns of it."""

import time
from contextlib import closing

import pytest

from harness import jobs
from harness.certificates import Authority
from harness.handlers import emit
from harness.receiver import Handler, Receiver, create_webhook, first_arrivals, hang, in_order, reset, wait_webhook
from harness.sources import problems
from harness.waiting import wait_until


@pytest.fixture
def pg(brokerless):
    return brokerless


def test_retry_after_does_not_use_up_the_schedule(pg, receiver):
    receiver.answer = lambda request: (503, {"retry-after": 1}, b"") if len(receiver.requests) <= 4 else 200
    create_webhook(pg, receiver, "a", retry_schedule=[600, 600])
    emit(pg, 1, 3)
    assert first_arrivals(receiver.wait(3, timeout=20)) == in_order(1, 3)
    wait_webhook(pg, "a", "(delivered, failed, dead) = (3, 4, 0)")


@pytest.mark.long
@pytest.mark.parametrize("answer", [reset, 502], ids=["reset", "502"])
def test_the_events_of_one_key_arrive_soon_after_the_receiver_has_restarted(pg, receiver, answer):
    receiver.answer = lambda request: answer if len(receiver.requests) <= 2 else 200
    create_webhook(pg, receiver, "a")
    emit(pg, 1, 3)
    assert first_arrivals(receiver.wait(3, timeout=120)) == in_order(1, 3)      # the schedule's second delay is 300 s
    wait_webhook(pg, "a", "(delivered, failed, dead) = (3, 2, 0)")


@pytest.mark.parametrize("status", [500, 503])
def test_retry_after_does_not_keep_a_rejected_event_alive(pg, receiver, status):
    receiver.answer = lambda request: (status, {"retry-after": 1}, b"") if request.json["entity_id"] == "1" else 200
    create_webhook(pg, receiver, "a", retry_schedule=[2])
    emit(pg, 2)
    wait_webhook(pg, "a", "(delivered, dead) = (1, 1)", 20)
    times = [request.at for request in receiver.requests if request.status == status]
    assert times[-1] - times[0] >= 2


@pytest.mark.parametrize("change", ["resume_destination('webhook', 'a')", """alter_webhook('a', '{"retry_schedule": [3600]}')"""],
                         ids=["resume", "longer schedule"])
def test_a_change_during_an_outage_kills_no_event(pg, receiver, change):
    def fail(request):
        if len(receiver.requests) == 3:
            pg.execute(f"SELECT outbox.{change}")
            wait_until(lambda: pg.value("SELECT count(*) FROM outbox.webhook_change") == 0)
        return 500

    receiver.answer = fail
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    emit(pg, 1)
    wait_webhook(pg, "a", "failed >= 3", 20)
    wait_webhook(pg, "a", "(backlog, dead) = (1, 0)", 1)


def test_a_ping_frees_a_full_backlog_from_a_failing_event(pg, receiver):
    receiver.answer = lambda request: 500 if request.json["payload"] == {"n": 1} else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1], max_backlog=2)
    emit(pg, 1, 2)
    wait_webhook(pg, "a", "failed >= 2")
    pg.execute("SELECT outbox.ping_webhook('a')")
    wait_webhook(pg, "a", "(delivered, dead, dropped) = (2, 1, 0)", 20)


def test_one_failing_event_neither_disables_the_endpoint_nor_dies_until_another_succeeds(pg, receiver):
    receiver.answer = lambda request: 500 if request.json["entity_id"] == "1" else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    emit(pg, 1)
    wait_webhook(pg, "a", "failed >= 4", 20)
    wait_webhook(pg, "a", "(state, backlog, dead) = ('failing', 1, 0)", 1)
    pg.execute("SELECT outbox.emit('t', '{}', 'thing', '2')")
    wait_webhook(pg, "a", "(state, delivered, dead) = ('active', 1, 1)", 20)


@pytest.mark.core
def test_an_outage_is_remembered_through_a_restart_until_its_events_are_skipped(pg, receiver):
    receiver.answer = lambda request: 500
    create_webhook(pg, receiver, "a", retry_schedule=[1] * 100)
    emit(pg, 2)
    began = wait_until(lambda: pg.value("SELECT max(outage_since) FROM outbox.webhook_state"))
    pg.restart()
    wait_webhook(pg, "a", f"failed > {len(receiver.requests)}")
    assert pg.value("SELECT outage_since FROM outbox.webhook_state") == began
    pg.execute("SELECT outbox.skip_event('webhook', 'a', event_id::text) FROM outbox.event")
    wait_webhook(pg, "a", "(state, backlog) = ('active', 0)", 10)


def test_a_webhook_that_is_replaced_in_one_transaction_gets_nothing_more(pg, receiver):
    """The commit wakes the old worker a moment before it announces that the worker's relay is gone."""
    create_webhook(pg, receiver, "0")
    pg.execute("SELECT outbox.emit('t', '0')")
    for number in range(1, 21):
        wait_webhook(pg, str(number - 1), "delivered = 1")
        pg.execute(f"SELECT outbox.drop_webhook('{number - 1}'), outbox.create_webhook('{number}', '{receiver.url}/{number}'),"
                   f" outbox.emit('t', '{number}')")
    receiver.wait(1, "/20")
    assert [(request.path, request.json["payload"]) for request in receiver.requests] == [(f"/{each}", each) for each in range(21)]


def test_dropping_the_last_webhook_during_fan_out_leaves_nothing(pg, receiver):
    receiver.answer = lambda request: hang
    for _ in range(3):
        create_webhook(pg, receiver, "a")
        emit(pg, 100, 100)
        wait_until(lambda: pg.value("SELECT backlog > 0 FROM outbox.webhooks"), interval=0.002)
        pg.execute("SELECT outbox.drop_webhook('a')")
        wait_until(lambda: not pg.pids("outbox_relay lane"))
        assert pg.execute("SELECT (SELECT count(*) FROM outbox.webhook_delivery), count(*) FROM outbox.webhook_state") == [(0, 0)]


REFUSALS = {
    "schema": """SELECT outbox.register_schema('outbox.webhook.disabled', '{"required": ["other"]}')""",
    "trigger": """CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'not this one'; END$$;
                  CREATE TRIGGER refuse AFTER INSERT ON outbox.event FOR EACH ROW WHEN (new.event_type <> 't')
                      EXECUTE FUNCTION refuse()""",
}


@pytest.mark.parametrize("refusal", REFUSALS)
def test_an_error_in_announcing_a_disabled_endpoint_undoes_no_progress(pg, receiver, refusal):
    receiver.answer = lambda request: 410 if request.path == "/gone" else 200
    pg.execute(REFUSALS[refusal])
    create_webhook(pg, receiver, "gone")
    create_webhook(pg, receiver, "healthy")
    emit(pg, 1)
    wait_webhook(pg, "gone", "state = 'disabled'", 10)
    pg.execute("SELECT outbox.emit('t', '{}')")
    expected = ["outbox.webhook.disabled"] * (refusal == "schema") + ["t", "t"]
    assert sorted(request.json["event_type"] for request in receiver.wait(len(expected), "/healthy")) == expected
    assert ("not this one" in pg.log_text()) == (refusal == "trigger")


def ok_then(rest):
    def answer(connection):
        connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nx")
        rest(connection)
    return answer


@pytest.mark.core
def test_only_the_status_line_can_report_a_success(pg, receiver):
    lines = {"lower": b"http/1.1 503 Busy", "bare": b"HTTP/2 503", "long": b"HTTP/1.1 2000", "none": b"http/1.1 Busy",
             "header": b"HTTP/1.1 503 Busy\r\nHttp/Upstream: 200", "ok": b"http/1.1 200 OK\r\nHttp/Upstream: 503"}
    headers = b"\r\nContent-Length: 0\r\n\r\n"
    receiver.answer = lambda request: lambda connection: connection.sendall(lines[request.path[1:]] + headers)
    for name in lines:
        create_webhook(pg, receiver, name)
    emit(pg, 1)
    for name in lines:
        wait_webhook(pg, name, "delivered + failed > 0")
    assert pg.execute("SELECT name FROM outbox.webhooks WHERE delivered > 0") == [("ok",)]
    wait_webhook(pg, "none", "last_error = 'the response has an invalid status line'")


def test_a_status_counts_whatever_becomes_of_the_body(pg, receiver):
    answers = {"endless": ok_then(hang), "cut": ok_then(lambda connection: None), "reset": ok_then(reset)}
    receiver.answer = lambda request: answers[request.path[1:]]
    for name in answers:
        create_webhook(pg, receiver, name, timeout=60_000)
    emit(pg, 1, 2)
    for name in answers:
        wait_webhook(pg, name, "(delivered, failed) = (2, 0)", 20)


class EarlySuccess(Handler):
    def do_POST(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        time.sleep(2.5)
        self.server.requests.append(len(self.rfile.read(int(self.headers["content-length"]))))
        self.wfile.write(b"0\r\n\r\n")


def test_an_early_success_does_not_cut_the_upload_off(pg, receiver):
    receiver.RequestHandlerClass = EarlySuccess
    create_webhook(pg, receiver, "a", body="payload")
    pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 10000000)))")
    wait_webhook(pg, "a", "(delivered, failed) = (1, 0)", 20)
    assert receiver.requests == [10_000_002]


class EarlyRefusal(Handler):
    def handle_expect_100(self):
        return True     # like nginx, it refuses instead of inviting the body

    def do_POST(self):
        self.wfile.write(b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 100\r\n\r\n")
        self.close_connection = True


def test_a_refusal_during_the_upload_is_read_as_its_status(pg):
    authority = Authority(pg.directory / "ca")
    pg.set(outbox_relay__webhook_ca_file=authority.ca_file)
    pg.restart()
    with closing(Receiver(authority.issue("receiver", "IP:127.0.0.1"))) as receiver:
        receiver.RequestHandlerClass = EarlyRefusal
        create_webhook(pg, receiver, "a", retry_schedule=[600])
        pg.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 1000000))) FROM generate_series(1, 20)")
        wait_webhook(pg, "a", "failed = 20", 20)
    assert pg.execute("SELECT DISTINCT error FROM outbox.webhook_attempts") == [("HTTP status 413",)]


class Proxy407(Handler):
    def do_CONNECT(self):
        self.send_error(407)


def test_the_status_of_a_proxy_is_named(pg, receiver):
    receiver.RequestHandlerClass = Proxy407
    pg.set(outbox_relay__webhook_proxy=receiver.url)
    pg.restart()
    pg.execute("SELECT outbox.create_webhook('a', %s), outbox.emit('t', '{}')", (receiver.url.replace("http:", "https:"),))
    wait_webhook(pg, "a", "last_error ~ 'proxy.*407'", 10)


def test_a_header_has_the_event_type_as_text(pg, receiver):
    create_webhook(pg, receiver, "a", body="payload")
    pg.execute("SELECT outbox.emit(type, '{}', 'thing', '1') FROM unnest(%s::text[]) AS type", (["row.deleted", "é%\r\nX: y"],))
    assert [request.headers["webhook-event-type"] for request in receiver.wait(2)] == ["row.deleted", "%C3%A9%25%0D%0AX:%20y"]


@pytest.mark.parametrize("options, severity", [({}, "failing"), ({"critical": False}, "degraded"),
                                               ({"workspace_id": "w"}, "degraded"),
                                               ({"workspace_id": "w", "critical": "yes"}, "failing")], ids=str)
def test_health_reports_a_late_backlog(pg, receiver, options, severity):
    receiver.answer = lambda request: hang
    create_webhook(pg, receiver, "a", timeout=60_000, **options)
    pg.execute("SELECT outbox.emit('t', '{}', workspace_id => %s)", (options.get("workspace_id"),))
    wait_webhook(pg, "a", "backlog = 1")
    assert (problems(pg), problems(pg, "0")) == ({}, {"webhook behind": severity})
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    assert problems(pg, "0") == {"webhook behind": "degraded"}


def test_health_and_trace_report_a_high_backlog(pg, receiver):
    create_webhook(pg, receiver, "a", max_backlog="1e1")
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    emit(pg, 6)
    wait_until(lambda: problems(pg) == {"webhook backlog high": "degraded"}, 10)
    last = pg.value("SELECT event_id FROM outbox.event ORDER BY id DESC LIMIT 1")
    assert "because the webhook is paused" in pg.value("SELECT detail FROM outbox.trace(%s)", (last,))


def test_health_reports_a_failed_job_until_it_is_repeated_or_cancelled(pg, receiver):
    create_webhook(pg, receiver, "a")
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0); SELECT outbox.track('t')")
    for cure in (lambda job: pg.execute("SELECT outbox.cancel_job(%s)", (job,)), lambda job: jobs.backfill(pg, "t", webhook="a")):
        job = jobs.backfill(pg, "t", webhook="a", where="1 / id > 0")
        jobs.wait(pg, job, "state = 'failed'")
        assert problems(pg) == {"job failed": "degraded"}
        cure(job)
        assert problems(pg) == {}


def test_trace_and_the_log_follow_failing_queued_dead_and_delivered_events(pg, receiver):
    def trace(event):
        return pg.execute("SELECT state, attempts, last_error, detail FROM outbox.trace(%s)", (event,))

    receiver.answer = lambda request: 400 if request.json["payload"] == 1 else 200
    create_webhook(pg, receiver, "a", retry_schedule=[3])
    first, second = (pg.value("SELECT outbox.emit('t', to_jsonb(%s::int), 'thing', '1')", (number,)) for number in (1, 2))
    wait_webhook(pg, "a", "(failed, backlog) = (1, 2)")
    assert trace(first) == [("parked", 1, "HTTP status 400", 'its next attempt (webhook "a")')]
    assert trace(second) == [("parked", 0, "HTTP status 400", 'an earlier event of its key (webhook "a")')]
    wait_webhook(pg, "a", "(dead, delivered) = (1, 1)")
    assert [row[:3] for row in trace(first) + trace(second)] == [("dead", 2, "HTTP status 400"), ("processed", None, None)]
    lines = ("is failing: HTTP status 400", f"has a dead delivery: event {first}", "has recovered")
    assert [pg.log_text().count(f'webhook "a" {line}') for line in lines] == [1, 1, 1]


def test_the_log_of_many_failing_endpoints_is_bounded(pg, receiver):
    receiver.answer = lambda request: 500
    pg.execute("SELECT outbox.create_webhook(i::text, %s) FROM generate_series(1, 100) AS i", (receiver.url,))
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT bool_and(failed > 0) FROM outbox.webhooks"))
    assert pg.log_text().count("is failing") == 60


def test_cancel_job_removes_its_dead_deliveries(make_server, receiver):
    pg = make_server(outbox_relay__webhook_allowed_networks="127.0.0.1").start()
    pg.execute("""CREATE EXTENSION outbox_relay;
                   CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); SELECT outbox.track('t')""")
    receiver.answer = lambda request: 400 if "data" in request.json else 200
    create_webhook(pg, receiver, "a", retry_schedule=[1], body="payload")
    pg.execute("INSERT INTO t VALUES (3)")
    job = jobs.backfill(pg, "t", webhook="a")
    # A delivery dies only while others succeed.
    wait_until(lambda: pg.value("SELECT dead = 4, outbox.emit('accepted', '{}') FROM outbox.webhooks"), 30, interval=0.2)
    pg.execute(f"UPDATE outbox.job SET state = 'running'; SELECT outbox.cancel_job({job})")       # as if it had more rows
    wait_webhook(pg, "a", "dead = 1", 20)
    # The last events of the type "accepted" may still be pending.
    wait_until(lambda: pg.execute("SELECT event_type FROM outbox.webhook_delivery") == [("t.created",)])
