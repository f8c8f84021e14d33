"""The pages say why a row has not arrived, and offer only what the user can do. In headless Chromium."""

from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until

ISSUES = "CREATE TABLE issues (id int PRIMARY KEY, workspace_id text, n int); SELECT outbox.track('issues')"


def test_a_trace_says_why_a_row_has_not_arrived(pg, receiver, visitor, password):
    pg.execute(ISSUES)
    receiver.answer = lambda request: 422
    for tenant in "acme", "globex":
        create_webhook(pg, receiver, f"of-{tenant}", workspace_id=tenant, retry_schedule=[3600])
    pg.execute("INSERT INTO issues VALUES (42, 'acme', 0)")
    for _ in range(12):
        pg.execute("UPDATE issues SET n = n + 1")
    wait_webhook(pg, "of-acme", "backlog = 13 AND failed > 0")
    visitor.log_in("oncall", password, "/trace?table=public.issues&key=42+")
    assert "issues.created" in visitor.words("tbody tr:first-child") and "422" in visitor.words("tbody tr:first-child")
    assert "acme" in visitor.text("#tenants") and "of-globex" in visitor.text("#tenants")
    visitor.click("All events of this row")
    assert len(visitor.find("tbody tr")) == 13


def test_pg_monitor_can_follow_every_link(pg, receiver, visitor, password):
    pg.execute(ISSUES + "; GRANT pg_monitor TO guest")
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "a", critical=True, retry_schedule=[1])
    pg.execute("INSERT INTO issues VALUES (1)")
    wait_webhook(pg, "a", "dead = 1")
    visitor.log_in("guest", password)
    seen, links = set(), {visitor.url + "/"}
    while links - seen:
        seen.add(link := min(links - seen))
        visitor.driver.get(link)
        assert not visitor.driver.title.startswith("Your role lacks"), link
        links |= set(visitor.driver.execute_script("return [...document.links].map(each => each.href.split('#')[0])"))
    assert len(seen) >= 8


def test_a_failed_job_is_dismissed_where_it_is_shown(pg, receiver, visitor, password):
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); SELECT outbox.track('t')")
    create_webhook(pg, receiver, "a")
    pg.execute("""SELECT outbox.backfill('t', '{"webhook": "a", "where": "1 / (id - 1) > 0"}')""")
    wait_until(lambda: pg.value("SELECT state FROM outbox.jobs") == "failed")
    visitor.log_in("oncall", password, "/jobs")
    assert visitor.text("tbody .bad") == "failed"
    visitor.click("Dismiss…")
    visitor.click("Dismiss the failure")
    assert visitor.text("[role=status]").startswith("Dismissed") and not visitor.find("main .badge.bad, tbody .button")


def test_an_event_type_stays_on_one_line(pg, visitor, password):
    pg.execute("""SELECT outbox.emit('issue_comment_reactions.updated', jsonb_build_object('data', jsonb_build_object('a', long),
                                     'previous_attributes', jsonb_build_object('a', long || 'b')),
                                     'thing', long, workspace_id => long)
                    FROM repeat('x', 200) AS long""")
    visitor.log_in("oncall", password, "/events")
    assert visitor.driver.execute_script("return document.querySelector('td[data-label=Event] a').getClientRects().length") == 1
