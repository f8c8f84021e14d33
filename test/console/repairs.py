"""What an operator does without SQL, in headless Chromium."""

import json

from selenium.webdriver import ActionChains, Keys

from harness import handlers
from harness.browser import MARKUP
from harness.console import A_DAY
from harness.receiver import create_webhook, lose_events, wait_webhook
from harness.waiting import wait_until

ISSUES = "CREATE TABLE issues (id int PRIMARY KEY, workspace_id text, name text, labels int[]); SELECT outbox.track('issues')"


def disable_a_webhook(pg, receiver, name):
    """Its receiver works again, but rejects the first event of issue 1, behind which a second one waits."""
    pg.execute(ISSUES)
    receiver.answer = lambda request: (410, {}, MARKUP.encode()) if request.path == "/broken" else 200
    create_webhook(pg, receiver, "healthy", critical=True)
    pg.execute("""SELECT outbox.create_webhook(%s, %s, '{"critical": true}')""", (name, receiver.url + "/broken"))
    pg.execute("INSERT INTO issues SELECT i, 'acme', CASE i WHEN 1 THEN %s ELSE 'fine' END FROM generate_series(1, 20) AS i",
               (MARKUP,))
    pg.execute("UPDATE issues SET name = 'fine', labels = '{1, 2}' WHERE id = 1")
    wait_webhook(pg, name, "state = 'disabled' AND backlog = 21")
    receiver.answer = lambda request: (422, {}, b"invalid name") if MARKUP in str(request.json["payload"].get("data")) else 200


def test_an_operator_resumes_a_disabled_webhook_skips_a_bad_event_and_sees_the_backlog_drain(pg, receiver, visitor, password):
    disable_a_webhook(pg, receiver, MARKUP)
    visitor.log_in("oncall", password)
    assert "webhook failures" in visitor.text() and "Fix the receiver" in visitor.text(".advice")
    assert visitor.words("td[data-label=Destination]").startswith(f"webhook {MARKUP}")
    assert visitor.words("td[data-label=State]").startswith("disabled for") and visitor.words("td[data-label=Backlog]")[:2] == "21"
    assert visitor.shows_markup_as_text()
    visitor.click(MARKUP)       # the link of the problem
    assert "It is disabled" in visitor.text(".notice") and "HTTP status 410" in visitor.text(".cause")
    assert MARKUP in visitor.text("#requests") and visitor.shows_markup_as_text()

    visitor.click("Resume")
    visitor.wait_for("Backlog 2 ")
    visitor.wait_for("HTTP status 422", "#retries")
    visitor.click("Wait until drained")
    assert visitor.text("[role=status]").startswith("Not drained")
    visitor.click("Retry now")
    assert visitor.text("[role=status]") == "Retrying 1 event now."
    visitor.click("Skip…")
    visitor.fill(reason="its name is invalid")
    visitor.click("Skip")
    visitor.wait_for("Backlog 0 Oldest pending – Dead letters 1 Delivered 20")
    assert len(receiver.accepted("/broken")) == 20
    assert pg.value("SELECT error FROM outbox.dead_letters") == "skipped by oncall: its name is invalid"

    visitor.click("Ping")
    visitor.wait_for("outbox.webhook.ping 200 delivered", "#requests")
    visitor.click("Wait until drained")
    assert visitor.text("[role=status]").startswith("Drained")


def test_a_relay_is_paused_and_resumed_and_its_failing_event_skipped(pg, visitor, password):
    pg.execute(handlers.SCHEMA)
    handlers.trap(pg, 1, f"SELECT '{MARKUP}'::int")
    pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps(handlers.HANDLER),))
    handlers.emit(pg, 2, 3)
    visitor.log_in("oncall", password, "/destination?kind=relay&name=r")
    visitor.wait_for(MARKUP, "#retries")
    visitor.wait_for("idle 3 parked", "h1")
    assert len(visitor.find("#retries tbody tr")) == 1 and visitor.shows_markup_as_text()
    assert not visitor.find("h1 .good")
    visitor.click("Wait until drained")
    assert visitor.text("[role=status]") == "Not drained: it has 3 parked events."
    visitor.click("Pause…")
    visitor.fill(reason="a new handler")
    visitor.click("Pause")
    visitor.wait_for("Resume the relay")
    assert "a new handler" in visitor.text(".cause")
    visitor.click("Overview")
    visitor.click("r")
    visitor.click("Skip…")
    pg.execute("TRUNCATE app.trap")
    visitor.click("Skip")
    visitor.click("Resume")
    visitor.wait_for("Backlog 0 Oldest pending – Dead letters 1")
    assert handlers.calls(pg) == 5


def test_lost_events_come_first_and_are_never_green(pg, receiver, visitor, password):
    receiver.answer = lambda request: 400 if request.path == "/lossy" and request.json["event_type"] == "t" else 200
    create_webhook(pg, receiver, "healthy")
    create_webhook(pg, receiver, "lossy")
    lose_events(pg, "lossy")
    receiver.wait(1, "/healthy")
    assert pg.execute("SELECT severity, problem FROM outbox.problems()") == [("failing", "webhook overflow")]
    visitor.log_in("oncall", password, "/destinations")
    assert visitor.words("tbody tr:first-child").startswith("webhook lossy")
    assert "1 lost" in visitor.text("tbody tr:first-child .bad")
    visitor.click("lossy")
    assert "1 event will never be delivered" in visitor.words(".notice.bad")
    visitor.click("Acknowledge the loss")
    assert visitor.text("[role=status]") == "Acknowledged."
    visitor.click("Overview")
    visitor.wait_for("Health ok 1 lost", "h1")
    assert not visitor.find("h1 .good, tr[data-key='webhook lossy'] .good")
    visitor.click("Events")
    visitor.click("t")
    assert visitor.words("#states tbody .bad") == "dropped"


def test_events_are_filtered_and_show_their_changes_and_states(pg, receiver, visitor, password):
    pg.execute(ISSUES)
    create_webhook(pg, receiver, "acme", workspace_id="acme")
    pg.execute("""INSERT INTO issues SELECT i, CASE WHEN i <= 60 THEN 'acme' ELSE 'globex' END, 'old', '{1, 2}'
                    FROM generate_series(1, 70) AS i""")
    pg.execute("UPDATE issues SET name = %s, labels = '{2, 3}' WHERE id = 7", (MARKUP,))
    visitor.log_in("oncall", password, "/tables")
    visitor.find("summary")[0].click()
    assert "public.issues active" in visitor.words("tbody") and json.loads(visitor.text("pre"))["entity"] == "issues"
    visitor.click("issues")
    visitor.click("acme")
    assert len(visitor.find("tbody tr")) == 50
    visitor.click("Older")
    assert len(visitor.find("tbody tr")) == 11 and not visitor.find("[rel=next]")
    visitor.fill(type="*.upd*")
    visitor.click("Filter")
    assert len(visitor.find("tbody tr")) == 1 and "labels: removed 1 added 3" in visitor.words("tbody")
    visitor.click("issues.updated")
    assert visitor.words("#changes tbody") == f'name "old" "{MARKUP}" labels removed 1 added 3'
    assert json.loads(visitor.text("pre"))["data"]["name"] == MARKUP and visitor.shows_markup_as_text()
    visitor.wait_for("webhook acme processed", "#states")
    visitor.click("7")
    assert visitor.words("td[data-label=Event]") == "issues.updated issues.created"


def test_pg_monitor_sees_no_payload_and_is_offered_no_change(pg, receiver, visitor, password):
    disable_a_webhook(pg, receiver, "broken")
    pg.execute("GRANT pg_monitor TO guest")
    pg.execute("""SELECT outbox.schedule('k', '3000-01-01', 't', to_jsonb(%s::text)), outbox.alter_webhook('broken', %s)""",
               (MARKUP, json.dumps({"headers": {"X-Key": "hunter2"}, "url": receiver.url + "/hunter2"})))
    event_id = pg.value("SELECT event_id::text FROM outbox.event ORDER BY id LIMIT 1")
    visitor.log_in("guest", password)
    for path, is_allowed in {"/": True, "/destinations": True, "/destination?kind=webhook&name=broken": True, "/tables": True,
                             "/destination?kind=webhook&name=healthy": True, "/events": False, f"/event?id={event_id}": False,
                             "/consumers": True, "/scheduled": True, "/scheduled/event?key=k": False, "/plot": True,
                             "/dead-letters": False, "/trace?entity=issues&key=1": False}.items():
        visitor.driver.get(visitor.url + path)
        assert visitor.driver.title.startswith("Your role lacks") != is_allowed, path
        assert "onerror" not in visitor.driver.page_source and "hunter2" not in visitor.driver.page_source
        assert not visitor.find("a[href^='/webhook/'], a[href^='/replay'], a[href^='/backfill']")
        assert not visitor.find("main form[method=post]:not([action='/drain']), a[href^='/pause'], a[href^='/skip']")


def test_a_refresh_keeps_the_focus_and_typed_text_and_says_when_it_fails(pg, receiver, visitor, password):
    def press(*keys):
        ActionChains(visitor.driver).send_keys(*keys).perform()
        return visitor.driver.switch_to.active_element

    create_webhook(pg, receiver, "first")
    visitor.log_in("oncall", password, "/destinations")
    assert press(Keys.TAB).text == "Skip to the content"
    press(Keys.ENTER, Keys.TAB, Keys.TAB, "typed")
    assert press(Keys.TAB, Keys.TAB, Keys.TAB, Keys.TAB).text == "first"
    create_webhook(pg, receiver, "another")
    visitor.wait_for("another")
    assert visitor.driver.switch_to.active_element.text == "first"
    assert visitor.find("[name=search]")[0].get_attribute("value") == "typed"
    press(Keys.ENTER)
    visitor.wait_for("webhook first", "h1")

    pg.stop()
    visitor.wait_for("could not be refreshed. The database server does not accept connections", "#stale")
    pg.start()
    wait_until(lambda: not visitor.find("#stale")[0].is_displayed(), 30, "the warning goes away")


def test_every_page_fits_a_phone_and_follows_the_dark_mode(pg, receiver, visitor, password):
    disable_a_webhook(pg, receiver, "plane/0c5b2f6e-93d4-4c0e-8a51-7f1d2b3c4d5e/issue_comment")
    created, updated = (row[0] for row in pg.execute("SELECT event_id::text FROM outbox.event WHERE entity_id = '1' ORDER BY id"))
    name = pg.value("SELECT name FROM outbox.webhooks WHERE state = 'disabled'")
    pg.execute("SELECT outbox.skip_event('webhook', %s, %s)", (name, updated))
    pg.execute("""SELECT outbox.backfill('issues', '{"webhook": "healthy"}')""")
    wait_webhook(pg, name, "dead = 1")
    webhook = f"kind=webhook&name={name}"
    pages = ["", "destinations", f"destination?{webhook}", "events", f"event?id={updated}", "dead-letters", "tables", "jobs",
             f"dead-letter?{webhook}&event_id={updated}", "trace?entity=issues&key=1", f"skip?{webhook}&event_id={created}",
             "consumers", "scheduled", "scheduled/event?key=reminder/1", "webhook/new", f"webhook/edit?name={name}",
             f"webhook/rotate?name={name}", f"replay?{webhook}", f"backfill?{webhook}"]
    pg.execute("""SELECT outbox.schedule('reminder/1', now() + '3 hours', 'reminder.due', '{}', 'issues', '1'),
                         outbox.create_relay('mailer', '{"consumer": "guest"}')""")
    pg.execute(A_DAY, (name,))
    visitor.log_in("oncall", password)
    backgrounds = {}
    for page in pages:
        visitor.driver.get(f"{visitor.url}/{page}")
        for width, scheme in ((375, "light"), (375, "dark"), (1280, "light"), (1280, "dark")):
            visitor.emulate(width, scheme)
            visitor.screenshot(f"{page.partition('?')[0].replace('/', '-') or 'overview'}-{width}-{scheme}")
            assert not visitor.driver.execute_script("return [...document.querySelectorAll('html, .scroll')]"
                                                     ".some(each => each.scrollWidth > each.clientWidth)"), (page, width)
            backgrounds[scheme] = visitor.driver.execute_script("return getComputedStyle(document.body).backgroundColor")
    assert backgrounds == {"light": "rgb(245, 246, 248)", "dark": "rgb(18, 22, 28)"}
