"""Who gets in, and what a request must have to change anything."""

import html
import re
import uuid
from http.cookiejar import CookieJar
from urllib.error import HTTPError
from urllib.parse import urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

import pytest
from flask import g
from flask.sessions import session_json_serializer
from itsdangerous import URLSafeTimedSerializer

from harness import releases, sql_edition
from harness.handlers import emit
from harness.receiver import create_webhook, wait_webhook
from harness.waiting import wait_until
from outbox_relay.console import Settings, actions, create_app, database, events, login, once, queries


class Client:
    """Keeps cookies and the latest CSRF token, and follows redirects."""

    def __init__(self, url):
        self.url, self.cookies, self.token = url, CookieJar(), ""
        self._opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(self.cookies))

    def open(self, path, form=None, **headers):
        """Returns the status."""
        try:
            response = self._opener.open(Request(self.url + path, form and urlencode(form).encode(), headers), timeout=30)
        except HTTPError as error:
            response = error
        with response:
            self.text, self.headers, self.path = response.read().decode(), response.headers, urlsplit(response.url).path
        if found := re.search(r'name="csrf_token" value="(.*?)"', self.text):
            self.token = found.group(1)
        return response.status

    def post(self, path, **form):
        return self.open(path, {"csrf_token": self.token, "form_id": uuid.uuid4(), **form})

    def log_in(self, role, password, **more):
        self.open("/login")
        return self.post("/login", role=role, password=password, **more)

    def is_logged_in(self):
        return self.open("/jobs") == 200 and self.path == "/jobs"


def seal_in(page, action):
    """The hidden fields that tie the form to its page."""
    return dict(re.findall(r'name="(form_id|seen)" value="(.*?)"', page.partition(f'action="{action}"')[2].partition("</form>")[0]))


def seal_for(pg, password, endpoint, fields):
    """Those fields for a form that no page offers."""
    app = create_app(Settings("dbname=unused"))
    with app.test_request_context(), database.Database(f"host=127.0.0.1 port={pg.port} dbname=postgres").connect(
            database.Credentials("oncall", password), read_only=True) as g.connection:
        queries.read_privileges()
        return seal_in(f'action="" {once.seal(endpoint, fields)}', "")


def logged_in(pg, password, dbname="postgres"):
    """A client of a console in this process."""
    app = create_app(Settings(f"host=127.0.0.1 port={pg.port} dbname={dbname}"))
    app.config["WTF_CSRF_ENABLED"] = False
    client = app.test_client()
    client.post("/login", data={"role": "oncall", "password": password})
    return client


@pytest.mark.core
def test_only_the_right_password_gets_in_whatever_the_process_knows(pg, start_console, password, tmp_path):
    passfile = tmp_path / "pgpass"
    passfile.write_text("*:*:*:*:" + password.replace("\\", "\\\\"), encoding="utf-8")
    passfile.chmod(0o600)
    client = Client(start_console(PGUSER="oncall", PGPASSWORD=password, PGPASSFILE=str(passfile)))
    for role, attempt in [("oncall", "a wrong one"), ("oncall", ""), ("oncall", "\0"), ("oncall\0", "x"), ("", password)]:
        assert client.log_in(role, attempt) == 403 and not client.is_logged_in(), (role, attempt)
    assert client.log_in("postgres", "anything") == 403 and "did not ask for a password" in client.text

    assert client.log_in("oncall", password, dbname="template1", database="template1") == 200
    assert "oncall @ postgres" in client.text
    cookie, = client.cookies
    _, content = URLSafeTimedSerializer("", serializer=session_json_serializer).loads_unsafe(cookie.value)
    assert content.keys() == {"token", "csrf_token"} and "horse" not in str(content)
    assert cookie.has_nonstandard_attr("HttpOnly") and cookie.get_nonstandard_attr("SameSite") == "Lax"
    log = (tmp_path / "console.log").read_text(encoding="utf-8")
    assert "password authentication failed" in log and "horse" not in log and "a wrong one" not in log


def test_failed_logins_are_limited_even_for_the_right_password_but_sessions_continue(pg, start_console, password):
    url = start_console()
    operator, other = Client(url), Client(url)
    operator.log_in("oncall", password)
    assert [other.log_in("oncall", "wrong") for _ in range(6)] == [403] * 5 + [429]
    assert other.log_in("oncall", password) == 429 and "Try again in" in other.text and 0 < int(other.headers["Retry-After"]) <= 60
    assert pg.log_text().count("password authentication failed") == 5
    assert operator.is_logged_in() and other.log_in("guest", password) == 403 and other.path == "/"     # it lacks only grants


def test_a_refresh_without_a_session_is_not_sent_to_the_login(pg, start_console, password):
    client = Client(start_console())
    assert client.open("/jobs", **{"X-Refresh": "1"}) == 403 and "session has ended" in client.text


def test_a_filter_searches_a_limited_part_of_the_log_and_offers_the_next(pg, password, monkeypatch):
    monkeypatch.setattr(events, "SEARCHED_EVENTS", 100)
    pg.execute("SELECT outbox.emit('rare_%', '{}', event_id => '11111111-1111-4111-8111-111111111111');"
               " SELECT outbox.emit('rarely', '{}')")
    emit(pg, 250)
    client = logged_in(pg, password)
    pages = [client.get("/events?type=rare_%25").text]
    while older := re.search(r'rel="next"[^>]* href="(.*?)"', pages[-1]):
        pages.append(client.get("/events" + html.unescape(older.group(1))).text)
    assert [("Searched back to" in page, page.count('href="/event?')) for page in pages] == [(True, 0), (True, 0), (False, 1)]
    link = html.unescape(re.search(r'href="(/event\?.*?)"', pages[-1]).group(1))
    assert "<h1>rare_%</h1>" in client.get(link).text


def test_a_webhook_that_waits_for_a_pause_says_so_and_stays_paused(pg, receiver, password):
    create_webhook(pg, receiver, "a")
    pg.execute("SELECT outbox.pause_destination('relay', 'outbox.webhooks')")
    client = logged_in(pg, password)
    wait_until(lambda: "outbox.webhooks</a> is paused" in client.get("/destination?kind=webhook&name=a").text)
    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    form = {"kind": "webhook", "name": "a"}
    form |= seal_for(pg, password, "actions.acknowledge", form)
    assert "Nothing was changed" in client.post("/acknowledge", data=form, follow_redirects=True).text
    assert pg.value("SELECT state FROM outbox.webhooks") == "paused"


def test_waiting_for_a_drain_ends_even_behind_a_lock(pg, receiver, password, monkeypatch):
    monkeypatch.setattr(actions, "DRAIN_SECONDS", 0)
    create_webhook(pg, receiver, "a")
    client = logged_in(pg, password)
    with pg.connect(autocommit=False) as holder:
        holder.execute("LOCK outbox.webhook")
        assert client.post("/drain", data={"kind": "webhook", "name": "a", "form_id": "1"}).status_code == 504


def test_a_payload_that_is_not_utf8_does_not_fail_the_list(pg, password):
    pg.execute("CREATE DATABASE bytes TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'")
    pg.execute("""CREATE EXTENSION outbox_relay; SELECT outbox.grant_access('oncall', 'operator');
                  CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'old'); SELECT outbox.track('t');
                  UPDATE t SET name = 'caf' || chr(233)""", dbname="bytes")
    assert "caf\ufffd" in logged_in(pg, password, "bytes").get("/events?tenant=&type=t.*").text


def test_each_page_and_button_names_the_update_of_an_outdated_extension(pg, password):
    pg.execute("DROP EXTENSION outbox_relay CASCADE")
    releases.install_catalog(pg, "1.2")
    client = logged_in(pg, password)
    for response in (*map(client.get, ("/", "/plot", "/destination?kind=webhook&name=a", "/events", "/tables")),
                     client.post("/resume", data={"kind": "webhook", "name": "a"})):
        assert response.status_code == 503 and "version 1.2" in response.text and "outbox-relay upgrade" in response.text


def test_a_session_ends_with_a_logout_or_a_new_password_but_survives_an_outage(pg, start_console, password):
    client = Client(start_console())
    client.log_in("oncall", password)
    cookie, = client.cookies
    client.post("/logout")
    client.cookies.set_cookie(cookie)
    assert not client.is_logged_in()

    client.log_in("oncall", password)
    pg.stop()
    assert client.open("/") == 503 and "does not accept connections" in client.text
    newcomer = Client(client.url)
    assert [newcomer.log_in("oncall", password) for _ in range(6)] == [503] * 6       # these are not failed logins
    pg.start()
    assert client.is_logged_in()
    pg.execute("ALTER ROLE oncall PASSWORD 'another'")
    assert not client.is_logged_in()
    assert client.open("/plot") == 403 and "session has ended" in client.text


@pytest.mark.core
def test_an_action_needs_a_post_with_its_token_a_selection_and_the_privilege(pg, receiver, start_console, password):
    receiver.answer = lambda request: 400
    create_webhook(pg, receiver, "a", retry_schedule=[1])
    emit(pg, 1)
    wait_webhook(pg, "a", "dead = 1")
    url = start_console()
    operator, guest, stranger = Client(url), Client(url), Client(url)
    operator.log_in("oncall", password)
    guest.log_in("guest", password)
    pg.execute("GRANT pg_monitor TO guest")
    stranger.open("/login")
    form = {"kind": "webhook", "name": "a", "all": "yes"}

    assert stranger.open("/login", {"role": "oncall", "password": password}) == 400
    assert operator.open("/resend?" + urlencode(form)) == 405
    for action in ("/resend", "/discard"):
        assert operator.open(action, form) == 400 and "form has expired" in operator.text
        assert operator.open(action, form | {"csrf_token": guest.token}) == 400
        for unselected in ({"kind": "webhook", "name": "a"}, {"kind": "webhook", "name": "a", "event_id": ""}):
            assert operator.post(action, **unselected, **seal_for(pg, password, f"actions.{action[1:]}", unselected)) == 400
        assert guest.post(action, **form) == 403 and "permission denied for function" in guest.text
        assert (stranger.post(action, **form), stranger.path) == (200, "/login")
    for action in ("/pause", "/resume", "/retry", "/ping", "/skip"):
        form_of_event = form | {"event_id": pg.value("SELECT event_id FROM outbox.dead_letters")}
        assert operator.open(action, form_of_event) == 400 and "form has expired" in operator.text
        assert guest.post(action, **form_of_event) == 403 and "permission denied for function" in guest.text
    pg.execute("SELECT outbox.schedule('k', '3000-01-01', 't', '{}')")
    values = form | {"url": receiver.url, "overlap": "0", "from": "beginning", "table": "1", "key": "k"}
    for action in ("/webhook/new", "/webhook/edit", "/webhook/rotate", "/replay", "/backfill", "/cancel-job?job=1", "/unschedule"):
        assert operator.open(action, values) == 400 and "form has expired" in operator.text
        assert guest.post(action, **values) == 403 and "permission denied for function" in guest.text, action
    assert guest.open("/dead-letters") == 403 and guest.open("/destination?kind=webhook&name=a") == 200
    assert pg.value("SELECT count(*) FROM outbox.dead_letters") == 1

    pg.execute("SELECT outbox.pause_destination('webhook', 'a')")
    operator.open("/dead-letters?kind=webhook&name=a")
    assert operator.post("/resend", **form, **seal_in(operator.text, "/resend")) == 200
    assert "Resent 1 dead letter." in operator.text
    assert "Call outbox.resume_destination('webhook', 'a')" in html.unescape(operator.text)


def test_unknown_host_names_are_refused_and_every_response_has_the_policy(start_console, password):
    client = Client(start_console("--allow-host", "Console.test"))
    for host, status in {"localhost:1": 200, "[::1]:1": 200, "console.test": 200, "other.test": 400, "127.0.0.1.other.test": 400,
                         "[": 400}.items():
        assert client.open("/login", Host=host) == status, host
    client.log_in("oncall", password)
    for path in ("/", "/plot", "/missing", "/static/console.css"):
        client.open(path)
        policy = client.headers["Content-Security-Policy"]
        assert policy.startswith("default-src 'none'") and "script-src 'self';" in policy and "unsafe" not in policy
        assert ("frame-ancestors 'none'" in policy) == (path != "/plot")
        assert (client.headers["Cache-Control"] == "no-store") == ("static" not in path)


def test_bad_addresses_and_a_missing_extension_get_a_clear_page(pg, start_console, password):
    pg.execute("CREATE TABLE t (id uuid PRIMARY KEY); SELECT outbox.track('t')")
    client = Client(start_console())
    client.log_in("oncall", password)
    for path, (status, text) in {
            "/event?id=17": (400, "is a UUID"), "/trace?table=public.t&key=17": (400, "Give the UUID"),
            "/trace?table=gone&key=1": (404, "not tracked"), "/trace?entity=thing&key=1": (200, "has no event"),
            "/destination?kind=relay&name=gone": (404, "no such destination"), "/dead-letter": (404, "no such dead letter"),
            "/dead-letters?search=%00": (400, "NUL"), "/dead-letters?page=" + "9" * 30: (200, "No dead letters"),
            "/destinations?page=-1&search=%25": (200, "No destination"), "/events?type=%5C&before=" + "9" * 30: (200, "No event"),
            "/events?from=yesterday": (400, "Give a time"), "/events?to=0001-01-01": (200, "No event"),
            "/webhook/edit?name=gone": (404, "no such webhook"), "/plot?kind=relay&name=gone": (404, "does not exist"),
            "/event?id=ffffffff-ffff-4fff-8fff-ffffffffffff": (200, "not found in the log")}.items():
        assert client.open(path) == status and text in client.text, path
    pg.execute("DROP EXTENSION outbox_relay CASCADE")
    assert client.open("/") == 503 and "CREATE EXTENSION outbox_relay" in client.text
    pg.execute(f"DROP SCHEMA IF EXISTS outbox CASCADE; {sql_edition.SCRIPT}")
    assert client.open("/") == 503 and "second server" in client.text and "EXTENSION" not in client.text


def test_a_statement_that_waits_too_long_is_cancelled(pg, password, monkeypatch):
    monkeypatch.setattr(database, "PREPARE_TRANSACTION", database.PREPARE_TRANSACTION.replace(database.STATEMENT_TIMEOUT, "200ms"))
    app = create_app(Settings(f"host=127.0.0.1 port={pg.port} dbname=postgres", https=True))
    app.config["WTF_CSRF_ENABLED"] = False
    client = app.test_client()
    assert "; Secure" in client.post("/login", data={"role": "oncall", "password": password}).headers["Set-Cookie"]
    with pg.connect(autocommit=False) as holder:
        holder.execute("LOCK outbox.job")
        response = client.get("/jobs")
    assert response.status_code == 504 and "took too long" in response.text


@pytest.mark.parametrize("target, expected", [("/dead-letters?kind=a%20b&page=2", None), ("//other.test", "/"), ("//other", "/"),
                                              ("/\\other.test", "/"), ("https://other.test/", "/"), ("/\t/other", "/")])
def test_a_login_leads_only_to_a_page_of_the_console(target, expected):
    with create_app(Settings("dbname=unused")).test_request_context():
        assert login.local_target(target) == (expected or target)


def test_the_second_server_says_what_is_at_the_source(pg, make_server, start_console, password):
    source = sql_edition.install(sql_edition.stock_server(make_server))
    sql_edition.add_puller(source)
    client = Client(start_console())
    client.log_in("oncall", password)
    assert client.open("/tables") == 200 and "at the source" not in client.text
    sql_edition.apply_config(pg, relays={"r": {}}, pulls={"app": sql_edition.pull_entry(source.port)})
    pg.execute("ALTER SERVER app RENAME TO \"<i>\"; GRANT pg_monitor TO guest")
    assert client.open("/destination?kind=relay&name=r") == 200 and "Backfill…" in client.text
    for path in "/tables", "/trace", "/backfill?kind=relay&name=r":
        assert client.open(path) == 200 and "at the source" in client.text and "server &lt;i&gt;" in client.text
    client.post("/logout")
    client.log_in("guest", password)
    name = pg.value("SELECT source FROM outbox.pull_stats()")
    assert client.open("/destination?" + urlencode({"kind": "pull", "name": name})) == 200
    assert f"port {source.port}" in client.text and "outbox-relay status" in client.text and "hunter2" not in client.text
