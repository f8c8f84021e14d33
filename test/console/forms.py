"""Every form acts at most once, and only on what its page showed. Its message says what has happened."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from html.parser import HTMLParser
from urllib.parse import urlsplit

import pytest

from harness import handlers
from harness.dead_letters import wait_dead
from harness.receiver import create_webhook, lose_events, wait_webhook
from harness.waiting import wait_until
from outbox_relay.console import Settings, create_app, sessions

WEBHOOK = "kind=webhook&name=a"
REPLACE = "SELECT outbox.drop_webhook('a'); SELECT outbox.create_webhook('a', 'http://127.0.0.1:1/other')"
PAUSE = "SELECT outbox.pause_destination('webhook', 'a', 'first')"


class Forms(HTMLParser):
    """The values that a page's forms would send, by the path of their action."""

    def __init__(self, address, text):
        super().__init__()
        self.address, self.by_path, self.fields = address, {}, {}
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        if tag == "form":
            action, self.fields = given.get("action", self.address), {}
            if given.get("method") == "post":
                self.by_path.setdefault(urlsplit(action).path, (action, self.fields))
        elif tag == "input" and "name" in given and given.get("type") != "checkbox":
            self.fields[given["name"]] = given.get("value") or ""


class Operator:
    def __init__(self, pg, password):
        self.pg, self.app = pg, create_app(Settings(f"host=127.0.0.1 port={pg.port} dbname=postgres"))
        self.client = self.app.test_client()
        self.send(self.form("/login", "/login", role="oncall", password=password))

    def form(self, page, path, **typed):
        action, fields = Forms(page, self.client.get(page).text).by_path[path]
        return action, fields | typed

    def send(self, form):
        return self.client.post(form[0], data=form[1], follow_redirects=True)

    def calls(self, function):
        return len(re.findall(rf"execute <unnamed>: (?:SELECT|CALL) outbox\.{function}\(", self.pg.log_text()))


def dead_letter(pg, receiver):
    receiver.answer = lambda request: 400
    count = pg.value("SELECT count(*) FROM outbox.dead_letters")
    handlers.emit(pg, 1)
    wait_webhook(pg, "a", f"dead = {count + 1} AND backlog = 0")


def loss(pg, receiver):
    receiver.answer = lambda request: 400
    lose_events(pg, "a")
    wait_webhook(pg, "a", "state = 'active'")


def discarded(pg, _):
    if not pg.value("SELECT count(*) FROM outbox.relay WHERE name = 'r'"):
        pg.execute(handlers.SCHEMA)
        handlers.trap(pg, 1)
        pg.execute("SELECT outbox.create_relay('r', %s)", (json.dumps(handlers.HANDLER),))
        handlers.emit(pg, 1, 2)
        wait_dead(pg, "relay", "r", 2)
    pg.execute("SELECT outbox.discard_dead('relay', 'r', min(event_id)) FROM outbox.dead_letters")


TABLE = """CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 999); ALTER TABLE t OWNER TO oncall;
           SELECT outbox.track('t')"""
EVENT = "11111111-1111-4111-8111-111111111111"
SCHEDULE = "SELECT outbox.schedule('k', '3000-01-01', 't', '{}')"
# For each form: the function that it calls, its page, what is typed, the preparation, and what makes the page stale.
# The last is None if the page shows nothing that the form acts on.
FORMS = {
    "/pause": ("pause_destination", f"/pause?{WEBHOOK}", {}, None, PAUSE),
    "/resume": ("resume_destination", f"/destination?{WEBHOOK}", {}, PAUSE,
                "SELECT outbox.resume_destination('webhook', 'a'); " + PAUSE.replace("first", "second")),
    "/retry": ("retry_now", f"/destination?{WEBHOOK}", {}, None, REPLACE),
    "/ping": ("ping_webhook", f"/destination?{WEBHOOK}", {}, None, REPLACE),
    "/drain": ("drain_destination", f"/destination?{WEBHOOK}", {}, None, None),
    "/acknowledge": ("resume_destination", f"/destination?{WEBHOOK}", {}, loss, loss),
    "/reset": ("reset_stats", "/destination?kind=relay&name=r", {}, discarded, discarded),
    "/skip": ("skip_event", f"/skip?{WEBHOOK}&event_id={EVENT}", {}, None, REPLACE),
    "/resend": ("resend", f"/dead-letters?{WEBHOOK}", {}, dead_letter, dead_letter),
    "/discard": ("discard_dead", f"/discard?{WEBHOOK}", {}, dead_letter, REPLACE),
    "/webhook/new": ("create_webhook", "/webhook/new", {"name": "b", "url": "http://127.0.0.1:1/b"}, None, None),
    "/webhook/edit": ("alter_webhook", "/webhook/edit?name=a", {"options": '{"timeout": 3000}'}, None,
                      """SELECT outbox.alter_webhook('a', '{"timeout": 4000}')"""),
    "/webhook/rotate": ("rotate_webhook_secret", "/webhook/rotate?name=a", {"overlap": "1 day"}, None,
                        "SELECT outbox.rotate_webhook_secret('a')"),
    "/replay": ("replay", f"/replay?{WEBHOOK}", {}, None, REPLACE),
    "/backfill": ("backfill", f"/backfill?{WEBHOOK}", {"table": "SELECT 't'::regclass::oid"}, TABLE, REPLACE),
    "/cancel-job": ("cancel_job", "/cancel-job?job={job}", {},
                    TABLE + """; SELECT outbox.backfill('t', '{"webhook": "a", "max_rate": 1}')""",
                    "SELECT outbox.cancel_job(job_id) FROM outbox.jobs"),
    "/unschedule": ("unschedule", "/scheduled/event?key=k", {}, SCHEDULE, SCHEDULE),
}


@pytest.fixture
def operator(pg, receiver, password):
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    pg.execute("ALTER ROLE oncall SET log_statement = 'all'")
    return Operator(pg, password)


def prepared_form(path, operator, receiver):
    _, page, typed, preparation, _ = FORMS[path]
    apply(preparation, operator.pg, receiver)
    page = page.format(job=operator.pg.value("SELECT max(job_id) FROM outbox.jobs"))
    return operator.form(page, path,
                         **{name: operator.pg.value(value) if name == "table" else value for name, value in typed.items()})


def apply(step, pg, receiver):
    if step:
        step(pg, receiver) if callable(step) else pg.execute(step)


def outcome(response):
    return response.status_code, re.findall(r'(?:role="status"|id="secret")>(.*?)<', response.text)


@pytest.mark.core
def test_no_form_escapes_these_tests():
    rules = create_app(Settings("dbname=unused")).url_map.iter_rules()
    assert {rule.rule for rule in rules if rule.methods - {"GET", "HEAD", "OPTIONS"}} == {*FORMS, "/login", "/logout"}


@pytest.mark.long
@pytest.mark.parametrize("path", FORMS)
def test_a_form_that_is_sent_twice_acts_once_and_shows_the_first_result(operator, receiver, path):
    form = prepared_form(path, operator, receiver)
    first, second = (outcome(operator.send(form)) for _ in range(2))
    assert first == second and first[0] == 200 and first[1]
    assert operator.calls(FORMS[path][0]) == 1


@pytest.mark.long
@pytest.mark.parametrize("path", [path for path, case in FORMS.items() if case[4]])
def test_a_form_of_a_stale_page_changes_nothing_and_says_so(operator, receiver, path):
    form = prepared_form(path, operator, receiver)
    apply(FORMS[path][4], operator.pg, receiver)
    response = operator.send(form)
    assert response.status_code == 409 and "Nothing was changed" in response.text
    assert operator.calls(FORMS[path][0]) == 0


def test_a_secret_is_rotated_once_by_a_double_click_or_two_tabs_and_is_soon_forgotten(operator, receiver, monkeypatch):
    form, other_tab = (prepared_form("/webhook/rotate", operator, receiver) for _ in range(2))
    with ThreadPoolExecutor() as pool, operator.pg.connect(autocommit=False) as holder:
        holder.execute("LOCK outbox.webhook")
        clicks = [pool.submit(operator.client.post, form[0], data=form[1]) for _ in range(2)]
        wait_until(lambda: operator.pg.value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'oncall'") == 2)
        holder.rollback()
    first, second = (outcome(click.result()) for click in clicks)
    assert first == second and first[1][0].startswith("whsec_")
    assert operator.send(other_tab).status_code == 409
    assert operator.send((form[0], form[1] | {"overlap": "0"})).status_code == 409
    monkeypatch.setattr(sessions, "RESULT_LIMIT", 0)
    late = operator.send(form)
    assert late.status_code == 409 and "whsec_" not in late.text and operator.calls("rotate_webhook_secret") == 1


def test_an_event_that_is_scheduled_again_during_the_click_is_not_cancelled(operator, receiver):
    form = prepared_form("/unschedule", operator, receiver)
    with ThreadPoolExecutor() as pool, operator.pg.connect(autocommit=False) as application:
        application.execute(SCHEDULE)
        click = pool.submit(operator.client.post, form[0], data=form[1])
        wait_until(lambda: operator.pg.value("SELECT count(*) FROM pg_locks WHERE NOT granted"))
        application.commit()
    assert click.result().status_code == 409 and operator.pg.value("SELECT count(*) FROM outbox.scheduled") == 1


def test_the_messages_for_a_paused_webhook_and_an_ended_session_are_true(pg, operator, receiver, monkeypatch):
    pg.execute(PAUSE)
    handlers.emit(pg, 2)
    wait_webhook(pg, "a", "backlog = 2")
    drained = operator.send(operator.form("/destination?kind=relay&name=outbox.webhooks", "/drain"))
    assert outcome(drained)[1] == ["Not drained: its webhooks have 2 pending events."]
    saved = operator.send(operator.form("/webhook/edit?name=a", "/webhook/edit", url=receiver.url + "/new", options="{}"))
    assert "when you resume" in outcome(saved)[1][0]
    form = operator.form(f"/destination?{WEBHOOK}", "/resume")
    monkeypatch.setattr(sessions, "IDLE_LIMIT", 0)
    assert "nothing was changed" in operator.send(form).text and operator.calls("resume_destination") == 0


def test_the_logout_of_an_earlier_session_does_not_end_the_present_one(operator, password):
    logout = operator.form("/", "/logout")
    operator.send(logout)
    login = operator.form("/login", "/login", role="oncall", password=password)
    assert [operator.send(form).status_code for form in (login, login, logout)] == [200, 400, 400]
    assert operator.client.get("/jobs").status_code == 200
