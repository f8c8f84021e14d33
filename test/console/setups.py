"""The console in headless Chromium with each kind of broker, behind PgBouncer, and behind an HTTPS proxy."""

import shutil
from contextlib import closing, contextmanager
from types import SimpleNamespace

import psycopg
import pytest

from harness import handlers, processes
from harness.browser import Visitor
from harness.certificates import Authority
from harness.console import running_console
from harness.destinations import MockKafka, Redis
from harness.pgbouncer import pgbouncer
from harness.receiver import create_webhook, verified
from harness.sqs import Sqs
from harness.waiting import wait_until

pytestmark = pytest.mark.long

BROKERS = {"kafka": lambda fixture: MockKafka(), "redis": lambda fixture: Redis(fixture("pg").directory),
           "sqs": lambda fixture: Sqs(fixture("moto"))}
NGINX = """
daemon off; master_process off; pid {directory}/nginx.pid; error_log stderr notice;
events {{}}
http {{
    access_log off;
    client_body_temp_path {directory}/body; proxy_temp_path {directory}/proxy; fastcgi_temp_path {directory}/fastcgi;
    uwsgi_temp_path {directory}/uwsgi; scgi_temp_path {directory}/scgi;
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate {certificate.cert_file}; ssl_certificate_key {certificate.key_file};
        location / {{ proxy_pass {target}; {headers} }}
    }}
}}
"""


@contextmanager
def https_proxy(directory, target, headers):
    port, file, log = processes.free_port(), directory / "nginx.conf", directory / "nginx.log"
    certificate = Authority(directory / "authority").issue("console", "IP:127.0.0.1")
    file.write_text(NGINX.format(directory=directory, port=port, certificate=certificate, target=target, headers=headers))
    process = processes.start([shutil.which("nginx") or "/usr/sbin/nginx", "-e", "stderr", "-c", str(file)], log,
                              processes.environment())
    try:
        wait_until((directory / "nginx.pid").exists, what=f"nginx has started (see {log})")
        yield f"https://127.0.0.1:{port}"
    finally:
        processes.end(process)


def operate_a_webhook(visitor, pg, receiver, password):
    """Logs in, and uses a redirect, a secret, the procedure that commits, the refresh and the frame."""
    create_webhook(pg, receiver, "a")
    visitor.log_in("oncall", password, "/destination?kind=webhook&name=a")
    visitor.click("Rotate the secret…")
    visitor.click("Rotate")
    secret = visitor.text("#secret")
    visitor.click("Go to the webhook")
    handlers.emit(pg, 1)
    assert verified(secret, receiver.wait(1)) == [True]
    visitor.wait_for("Delivered 1")
    wait_until(visitor.charted, 30)
    visitor.click("Wait until drained")
    assert visitor.text("[role=status]").startswith("Drained")
    for page in "Overview", "Events", "Dead letters", "Jobs":
        visitor.click(page)
        assert visitor.driver.title.startswith(page) and visitor.driver.current_url.startswith(visitor.url)


@pytest.mark.parametrize("name", BROKERS)
def test_a_relay_shows_its_outage_and_is_drained_and_replayed(request, pg, visitor, password, name):
    with closing(BROKERS[name](request.getfixturevalue)) as broker:
        with broker.down():
            broker.attach(pg)
            handlers.emit(pg, 3)
            visitor.log_in("oncall", password, "/destination?kind=relay&name=r")
            visitor.wait_for("Last error", ".facts")
            visitor.wait_for("Backlog 3 ")
            assert not visitor.find("h1 .good") and "RabbitMQ" not in visitor.text()
            assert broker.password not in visitor.driver.page_source
        visitor.click("Retry now")
        visitor.wait_for("Backlog 0 Oldest pending – Dead letters 0 Delivered 3")
        visitor.click("Wait until drained")
        assert visitor.text("[role=status]").startswith("Drained")
        visitor.click("Replay…")
        visitor.find("[name=fresh_ids]")[0].click()
        visitor.click("Replay")
        visitor.wait_for("done 3 written")
        wait_until(lambda: pg.value("SELECT delivered FROM outbox.destinations WHERE name = 'r'") == 6)
        assert len(broker.read(broker.route)) == 6
        pg.stop()


def test_the_console_works_behind_pgbouncer_and_leaves_no_setting_in_the_pool(pg, receiver, chromium, password, tmp_path):
    with pgbouncer(pg, "oncall", 1, password) as port, \
            running_console(SimpleNamespace(port=port), "postgres", tmp_path / "console.log") as url:
        visitor = Visitor(chromium, url)
        visitor.log_in("oncall", "wrong")
        assert "refused the login" in visitor.text(".notice")
        operate_a_webhook(visitor, pg, receiver, password)
        chromium.get("about:blank")
        with psycopg.connect(host="127.0.0.1", port=port, dbname="postgres", user="oncall", password=password) as other:
            assert other.execute("SELECT current_setting('statement_timeout'), current_setting('transaction_read_only')"
                                 ).fetchone() == ("0", "off")


@pytest.mark.parametrize("headers", ["", "proxy_set_header Host $host; proxy_set_header X-Forwarded-Proto https;"],
                         ids=["defaults", "forwarded"])
def test_the_console_works_behind_an_https_proxy(pg, receiver, chromium, start_console, password, headers):
    chromium.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
    with https_proxy(pg.directory, target := start_console("--https"), headers) as url:
        operate_a_webhook(Visitor(chromium, url), pg, receiver, password)
        assert chromium.get_cookie(f"outbox_relay_{target.rpartition(':')[2]}")["secure"]
        chromium.get("about:blank")
    chromium.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": False})
