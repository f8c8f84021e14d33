"""Finding whose endpoint fails, and changing webhooks, jobs and scheduled events, in headless Chromium."""

import json
from contextlib import closing
from datetime import timezone

import pytest

from harness import clients, handlers, sources
from harness.browser import MARKUP
from harness.console import A_DAY
from harness.receiver import Receiver, create_webhook, verified, wait_webhook
from harness.waiting import wait_until

EMIT = "SELECT count(outbox.emit('t', to_jsonb(i), 'thing', i::text, workspace_id => %s)) FROM generate_series(1, %s) AS i"


@pytest.fixture
def oncall(pg, visitor, password):
    visitor.log_in("oncall", password)
    return visitor


def test_a_failing_endpoint_is_found_by_its_host_corrected_and_gets_the_last_hour_again(pg, receiver, oncall):
    with closing(Receiver()) as old:
        host = old.url.removeprefix("http://")
        create_webhook(pg, receiver, "other", workspace_id="globex")
        create_webhook(pg, old, "hook-17", workspace_id=MARKUP, headers={"X-Key": "old"}, timeout=5000, retry_schedule=[3600])
        pg.execute(EMIT, (MARKUP, 3))
        old.wait(3)
        old.answer = lambda request: (503, {}, b"we have moved")
        pg.execute(EMIT, (MARKUP, 2))
        oncall.wait_for("degraded webhook failures Failing for")
        assert f"HTTP status 503 webhook hook-17 {host} · {MARKUP}" in oncall.words("tbody") and oncall.shows_markup_as_text()

        oncall.click("Destinations")
        oncall.fill(search=old.url + "/hooks?from=a-ticket")
        oncall.click("Search")
        assert len(oncall.find("tbody tr")) == 1
        oncall.click("hook-17")
        since = pg.value("SELECT since FROM outbox.webhooks WHERE name = 'hook-17'").astimezone(timezone.utc)
        assert oncall.text("#since").endswith(f"since {since:%Y-%m-%d %H:%M:%S} UTC")
        assert f"Its response we have moved Host {host} Tenant {MARKUP} Options timeout: 5000" in oncall.words(".facts")
        wait_until(lambda: (oncall.charted(), oncall.charted("backlog")) == (3, 2) and oncall.charted("failed"), 30)

    oncall.click("Edit…")
    oncall.replace(options='{"retry_schedule": [3600], "log_requests": true')
    oncall.replace(url=receiver.url + "/new")
    oncall.click("Save")
    assert "not valid JSON" in oncall.text("[role=alert]")
    oncall.fill(options="}")
    oncall.click("Save")
    assert 'stored "headers" would be sent to another host' in oncall.text("[role=alert]")
    oncall.replace(options='{"retry_schedule": [3600], "log_requests": true, "headers": {"X-Key": "new"}}')
    oncall.click("Save")
    assert pg.value("SELECT options - 'workspace_id' FROM outbox.webhook WHERE name = 'hook-17'") == {
        "headers": {"X-Key": "new"}, "retry_schedule": [3600], "log_requests": True}
    receiver.wait(2, "/new")
    oncall.click("Replay…")
    oncall.click("Replay")
    oncall.wait_for("replay hook-17 done 5 written; 5 of 5 read")
    assert sorted(request.json["payload"] for request in receiver.wait(7, "/new")[2:]) == [1, 1, 2, 2, 3]

    oncall.click("Destinations")
    oncall.click("hook-17")
    oncall.wait_for("Show the request")
    oncall.find("#requests summary")[0].click()
    assert '"event_type": "t"' in oncall.text("#requests pre") and not oncall.find("#since")


def test_each_failing_destination_is_listed_once_and_tenants_come_after_a_relay(pg, receiver, oncall):
    receiver.answer = lambda request: 410 if int(request.path[1:]) > 4 else 500
    for number in range(1, 14):
        create_webhook(pg, receiver, str(number), workspace_id=str(number), max_backlog=20)
        pg.execute(EMIT, (str(number), number + 1))
    pg.execute("SELECT outbox.create_relay('brokerless')")
    handlers.emit(pg, 1)
    worst_first = ["brokerless", *map(str, range(13, 0, -1))]
    wait_until(lambda: oncall.words("td[data-label=Where] a").split() == worst_first, 20, "each is listed once, worst first")
    assert oncall.words("td[data-label=Severity]").split() == ["degraded"] * 14
    assert oncall.words("td[data-label=Destination] a").split() == worst_first[:8]
    assert "webhook failures, webhook backlog high Disabled for" in oncall.words("td[data-label=Problem]")


def test_a_secret_is_shown_once_and_is_in_no_log(pg, receiver, oncall, tmp_path):
    pg.set(log_statement="all")
    oncall.click("Destinations")
    oncall.click("New webhook…")
    oncall.fill(name=MARKUP, url=receiver.url + "/a", workspace_id="acme", event_types="t, u.*", options='{"timeot": 1}')
    oncall.click("Create")
    assert "timeot" in oncall.text("[role=alert]")
    oncall.replace(options="", name="x" * 64)
    oncall.click("Create")
    assert "63 bytes" in oncall.text("[role=alert]")
    oncall.replace(name=MARKUP)
    oncall.click("Create")
    secrets = [oncall.text("#secret")]
    assert oncall.shows_markup_as_text()
    oncall.screenshot("secret")
    oncall.click("Go to the webhook")
    assert 'Tenant acme Options event_types: ["t", "u.*"]' in oncall.words(".facts")
    oncall.click("Rotate the secret…")
    oncall.click("Rotate")
    secrets.append(oncall.text("#secret"))
    oncall.driver.refresh()     # a second rotation would end the first secret's overlap
    assert oncall.text("#secret") == secrets[1]
    oncall.click("Go to the webhook")
    pg.execute(EMIT, ("acme", 1))
    assert secrets[0] != secrets[1] and [verified(secret, receiver.wait(1)) for secret in secrets] == [[True], [True]]
    kept = pg.log_text() + (tmp_path / "console.log").read_text() + oncall.driver.page_source + str(oncall.driver.get_cookies())
    assert not any(secret.removeprefix("whsec_") in kept for secret in secrets)


def test_an_event_is_found_by_its_time_and_sent_again(pg, receiver, oncall):
    create_webhook(pg, receiver, "a")
    times = []
    for event_type in "early", "wanted", "late":
        times.append(pg.value("SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')"))
        pg.execute("SELECT outbox.emit(%s, '{}')", (event_type,))
    first = receiver.wait(3)
    oncall.driver.get(f"{oncall.url}/events?from={times[1]}&to={times[2]}")
    assert oncall.words("td[data-label=Event]") == "wanted"
    oncall.click("wanted")
    oncall.wait_for("Send again…")
    oncall.click("Send again…")
    oncall.find("[name=fresh_ids]")[0].click()
    oncall.click("Send again")
    oncall.wait_for("done 1 written; 1 of 1 read")
    again = receiver.wait(4)[3]
    assert again.json["event_type"] == "wanted"
    assert again.headers["webhook-id"] not in [each.headers["webhook-id"] for each in first]


def test_a_backfill_needs_the_tables_owner_shows_its_progress_and_is_cancelled(pg, receiver, oncall):
    pg.execute("CREATE TABLE issues (id int PRIMARY KEY); INSERT INTO issues SELECT generate_series(1, 5000); ANALYZE issues;"
               " SELECT outbox.track('issues')")
    create_webhook(pg, receiver, "acme")
    oncall.click("Destinations")
    oncall.click("acme")
    assert not oncall.find("a[href^='/backfill']")
    pg.execute("ALTER TABLE issues OWNER TO oncall")
    oncall.driver.refresh()
    oncall.click("Backfill…")
    oncall.fill(max_rate="20")
    for mistake, named in {"nothing > 10": "nothing", "other.id = 1": "other", "nowhere.f(1)": "nowhere", "id = $1": "$1"}.items():
        oncall.replace(where=mistake)
        oncall.click("Backfill")
        assert named in oncall.text("[role=alert]")
    oncall.replace(where="id > 10")
    oncall.click("Backfill")
    wait_until(lambda: oncall.driver.execute_script("return document.querySelector('progress').position") > 0, interval=0.3)
    oncall.click("Cancel…")
    oncall.click("Cancel the job")
    assert "backfill public.issues acme cancelled" in oncall.words() and int(receiver.wait(1)[0].json["entity_id"]) > 10


def test_failing_events_are_counted_and_paged_and_their_errors_begin_with_the_cause(pg, oncall):
    pg.execute(handlers.SCHEMA + "INSERT INTO app.trap SELECT i, 'SELECT 1 / 0' FROM generate_series(1, 12) AS i")
    handlers.create_relay(pg)
    handlers.emit(pg, 12)
    oncall.wait_for("12 parked for")
    assert oncall.text("td[data-label='Last error']").startswith("handler failed")
    oncall.click("audit")
    assert oncall.text("#retries h2") == "Failing events (12)" and oncall.find("#since")
    oncall.click("Next")
    assert len(oncall.find("#retries tbody tr")) == 2


def test_an_old_error_has_its_age_and_leaves_the_list(pg, receiver, oncall):
    receiver.answer = lambda request: 200 if len(receiver.requests) > 1 else 500
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    handlers.emit(pg, 1)
    wait_webhook(pg, "a", "delivered = 1")
    pg.execute("UPDATE outbox.webhook_attempt SET finished_at = finished_at - interval '3 hours'")
    pg.execute(A_DAY, ("a",))
    oncall.click("Destinations")
    assert "500" not in oncall.text("td[data-label='Last error']")
    oncall.click("a")
    assert "Last error HTTP status 500 (3 h ago)" in oncall.words(".facts")
    labels = wait_until(lambda: oncall.driver.execute_script(
        "return [...frames[0].document.querySelectorAll('.backlog svg')].map(each => each.getAttribute('aria-label'))"))
    assert labels == [f"Backlog in the last {period}: at most 11,700" for period in ("hour", "day")]


def test_consumers_are_listed_and_a_scheduled_event_is_cancelled(pg, oncall):
    clients.create_relay(pg)
    handlers.emit(pg, 3)
    pg.execute("SELECT outbox.schedule(%s, now() + '2 hours', 'reminder', to_jsonb(%s::text)),"
               " outbox.schedule('held', '12000-01-01', 'other', '{}')::text", (MARKUP, MARKUP))
    oncall.click("Consumers")
    role = pg.value("SELECT options ->> 'consumer' FROM outbox.relay")
    assert oncall.words("tbody").startswith(f"relay c {role} ") and oncall.text("td[data-label=Backlog]") == "3"
    oncall.click("Scheduled")
    assert "Waiting 2 Due within an hour 0" in oncall.words() and "Never held other" in oncall.words()
    oncall.fill(search="<img")
    oncall.click("Search")
    assert len(oncall.find("tbody tr")) == 1
    oncall.click(MARKUP)
    assert json.loads(oncall.text("pre")) == MARKUP and oncall.shows_markup_as_text()
    oncall.click("Cancel this event")
    assert oncall.text("[role=status]") == "Cancelled the event." and pg.execute("SELECT key FROM outbox.scheduled") == [("held",)]


def test_an_inbox_says_since_when_it_fails_and_is_repaired(pg, broker, oncall):
    queue = "console inbox"
    pg.set(outbox_relay__amqp_url=broker.url())
    pg.execute(handlers.SCHEMA)
    handlers.trap(pg, 1)
    with broker.connect() as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        channel.basic_publish("", queue, json.dumps({"event_id": "a", "event_type": "t", "entity_id": "1", "payload": {"n": 1}}))
        handlers.create_inbox(pg, queue)
        oncall.wait_for("1 parked for")
        oncall.click("in")
        assert oncall.find("#since") and "division by zero" in oncall.text("#retries") and not oncall.find("a[href^='/replay']")
        wait_until(lambda: oncall.charted("failed"), 30)
        pg.execute("TRUNCATE app.trap")
        oncall.click("Retry now")
        oncall.wait_for("Backlog 0 Oldest pending – Dead letters 0 Delivered 1")
        channel.queue_delete(queue)


def test_a_pull_says_since_when_its_source_is_unreachable(pg, make_server, oncall):
    source = sources.open_source(make_server(shared_preload_libraries=""))
    sources.prepare(pg, source)
    sources.adopt(pg)
    source.stop()
    oncall.wait_for("pull stalled")
    oncall.click("remote.outbox")
    oncall.wait_for("could not connect to the source", ".facts")
    assert oncall.find("#since") and f"port {source.port}, database postgres" in oncall.words(".facts")
    assert "Backlog At the source Lag" in oncall.words(".figures") and "outbox-relay status" not in oncall.words()
    source.start()
    sources.insert(source, 4)
    oncall.click("Retry now")
    oncall.wait_for("Delivered 4")
    wait_until(lambda: oncall.charted() == 4 and oncall.charted("failed"), 30)
