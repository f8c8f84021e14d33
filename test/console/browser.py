"""Dead letters, traces, jobs and logins in headless Chromium."""

import json

from harness import handlers
from harness.browser import MARKUP
from harness.dead_letters import wait_dead
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until


def test_an_operator_finds_a_dead_delivery_resends_it_and_sees_it_delivered(pg, receiver, visitor, password):
    pg.execute("CREATE TABLE issues (id int PRIMARY KEY, name text); SELECT outbox.track('issues')")
    receiver.answer = lambda request: (400, {}, MARKUP.encode()) if request.path == "/acme" else 200
    create_webhook(pg, receiver, "acme", retry_schedule=[1])
    create_webhook(pg, receiver, "globex")
    pg.execute("INSERT INTO issues VALUES (42, %s)", (MARKUP,))
    wait_webhook(pg, "acme", "dead = 1")

    visitor.log_in("oncall", password)
    assert visitor.text("h1").split() == ["Health", "degraded"] and "webhook failures" in visitor.text()
    visitor.click("Dead letters")
    visitor.screenshot("dead-letters")
    assert "acme" in visitor.text("tbody") and "HTTP status 400" in visitor.text("tbody")
    visitor.click("issues.created")
    visitor.screenshot("dead-letter")
    assert json.loads(visitor.text("pre"))["payload"]["data"]["name"] == MARKUP
    assert visitor.shows_markup_as_text()

    receiver.answer = lambda request: 200
    visitor.click("Resend")
    assert visitor.text("[role=status]") == "Resent 1 dead letter."
    visitor.wait_for("acme issues.created 200 delivered")
    visitor.screenshot("event")
    assert [request.json["entity_id"] for request in receiver.accepted("/acme")] == ["42"]
    assert visitor.shows_markup_as_text()

    visitor.click("Trace")
    visitor.fill(key="42")
    visitor.click("Trace row")
    visitor.screenshot("trace")
    assert [row.text.split()[2:6] for row in visitor.find("tbody tr")] == [
        ["issues.created", "webhook", name, "processed"] for name in ("acme", "globex")]
    visitor.click("Overview")
    assert visitor.text("h1").split() == ["Health", "ok"]


def test_lists_are_paged_and_discarding_asks_first(pg, visitor, password):
    name = "a/b?c=<i>&d"
    pg.execute(handlers.SCHEMA + "INSERT INTO app.trap SELECT i, 'SELECT 1 / 0' FROM generate_series(1, 60) AS i")
    pg.execute("SELECT outbox.create_relay(%s, %s)", (name, json.dumps(handlers.HANDLER)))
    handlers.emit(pg, 60)
    wait_dead(pg, "relay", name, 60, handlers.SUCCEED)

    visitor.log_in("oncall", password, "/destinations")
    visitor.click("60")
    first = visitor.text("td code").split()
    visitor.click("Next")
    second = visitor.text("td code").split()
    assert (len(first), len(set(first + second)), visitor.text("h1")) == (50, 60, f"Dead letters of {name}")
    assert not visitor.find("[rel=next]")

    visitor.click("Discard…")
    visitor.fill(reason="a duplicate order")
    visitor.screenshot("discard")
    assert pg.value("SELECT count(*) FROM outbox.dead_letters") == 60
    visitor.click("Discard")
    assert {row[0] for row in pg.execute("SELECT event_id FROM outbox.dead_letters")} == {*first, *second[1:]}
    assert "discarded by oncall" in pg.log_text() and "a duplicate order" in pg.log_text()
    visitor.click("Discard all…")
    assert visitor.text("h1") == "Discard all dead letters (59)?"
    handlers.emit(pg, 1)        # dies while the question is open
    wait_dead(pg, "relay", name, 60)
    visitor.click("Discard")
    assert visitor.text("[role=status]") == "Discarded 59 dead letters." and len(visitor.find("td code")) == 1


def test_the_plot_and_the_jobs_follow_a_backfill(pg, receiver, visitor, password):
    pg.execute("CREATE TABLE issues (id int PRIMARY KEY); INSERT INTO issues SELECT generate_series(1, 5000); ANALYZE issues;"
               " SELECT outbox.track('issues')")
    create_webhook(pg, receiver, "acme")
    job = pg.value("""SELECT outbox.backfill('issues', '{"webhook": "acme", "max_rate": 50}')""")
    visitor.log_in("oncall", password)
    wait_until(visitor.charted, 30, "the chart shows a rate", interval=0.3)
    visitor.click("acme")
    visitor.screenshot("destination")
    assert "issues.snapshot" in visitor.text()
    visitor.click("Jobs")
    visitor.screenshot("jobs")
    assert f"{job}: backfill public.issues" in visitor.text() and "of 5,000" in visitor.text()
    assert float(visitor.find("progress")[0].get_attribute("value")) > 0


def test_a_wrong_password_and_a_missing_privilege_are_explained(pg, visitor, password):
    visitor.log_in("guest", "wrong")
    visitor.screenshot("login")
    assert "PostgreSQL refused the login" in visitor.text(".notice")
    visitor.log_in("guest", password)
    visitor.screenshot("forbidden")
    assert "permission denied for schema outbox" in visitor.text()
    pg.execute(visitor.text("pre"))
    for page in ("Overview", "Destinations", "Consumers", "Events", "Scheduled", "Dead letters", "Tables", "Jobs", "Trace"):
        visitor.click(page)
        assert visitor.driver.title.startswith(page)
    visitor.click("Log out")
    visitor.driver.get(visitor.url + "/jobs")
    assert visitor.driver.title.startswith("Log in")
