"""What webhooks and SQS rely on in libcurl, and what differs between its versions.

The long tests cannot fail with 7.88, or repeat a case. The group libcurl runs them too.
"""

import os
import shutil
import time
from contextlib import closing
from email.utils import formatdate

import pytest

from harness import processes, senders
from harness.certificates import Authority
from harness.destinations import wait_relay
from harness.handlers import emit
from harness.receiver import Handler, Receiver, create_webhook, wait_webhook
from harness.sqs import Sqs
from harness.waiting import wait_until


@pytest.fixture(scope="module")
def public(workdir):
    return Authority(workdir / "public authority")


@pytest.fixture(scope="module")
def private(workdir):
    return Authority(workdir / "private authority")


@pytest.fixture(scope="module")
def certificate(public):
    return public.issue("receiver", "IP:127.0.0.1")


@pytest.fixture
def pg(brokerless, public):
    """Its system trusts only the public authority, in a bundle and in a directory."""
    system = brokerless.directory / "system"
    system.mkdir()
    name = processes.run(["openssl", "x509", "-hash", "-noout", "-in", str(public.ca_file)]).stdout.strip()
    for file in "ca-certificates.crt", f"{name}.0":
        shutil.copy(public.ca_file, system / file)
    brokerless.environment["SYSTEM_CAS"] = str(system)
    return senders.preload(brokerless, "fake_system")


def test_a_private_ca_replaces_those_of_the_system(pg, private, certificate, moto):
    with closing(Receiver(certificate)) as receiver, closing(Sqs(moto, certificate=certificate)) as sqs:
        create_webhook(pg, receiver, "system")
        create_webhook(pg, receiver, "option", ca=private.ca_file.read_text())
        emit(pg, 1)
        wait_webhook(pg, "system", "delivered = 1")
        wait_webhook(pg, "option", "delivered = 0 AND last_error ~ 'SSL certificate'", 10)
        pg.set(outbox_relay__webhook_ca_file=str(private.ca_file))
        wait_until(lambda: emit(pg, 1)
                   or pg.value("SELECT last_error ~ 'SSL certificate' FROM outbox.webhooks WHERE name = 'system'"), 10)
        sqs.attach(pg)
        emit(pg, 1)
        wait_relay(pg, "confirmed = 1")
        pg.execute(f"ALTER SERVER d OPTIONS (ADD tls_ca_file '{private.ca_file}')")
        wait_until(lambda: emit(pg, 1) or pg.value("SELECT bool_or(last_error ~ 'SQS: .*certificate') FROM outbox.stats()"), 10)


@pytest.mark.parametrize("whose", ["own", pytest.param("system", marks=pytest.mark.long)])
def test_a_changed_ca_file_applies_after_a_reload(pg, public, private, certificate, moto, whose):
    def trust(*authorities):
        file.write_text("".join(authority.ca_file.read_text() for authority in authorities))
        pg.execute("SELECT pg_reload_conf()")

    def are_refused(expected):
        emit(pg, 1)
        return pg.execute("""SELECT state = 'failing' FROM outbox.webhooks
                             UNION ALL SELECT state = 'backing off' FROM outbox.stats() WHERE relay = 'r'""") == [(expected,)] * 2

    shutil.rmtree(pg.directory / "system")
    (pg.directory / "system").mkdir()
    file = pg.directory / ("own.pem" if whose == "own" else "system/ca-certificates.crt")
    trust(private)
    with closing(Receiver(certificate)) as receiver, closing(Sqs(moto, certificate=certificate)) as sqs:
        sqs.attach(pg)
        if whose == "own":
            pg.set(outbox_relay__webhook_ca_file=str(file))
            pg.execute(f"ALTER SERVER d OPTIONS (ADD tls_ca_file '{file}')")
        create_webhook(pg, receiver, "w", retry_schedule=[1, 3600])
        wait_until(lambda: are_refused(True), 20, interval=0.2)
        trust(private, public)
        wait_until(lambda: are_refused(False) and receiver.requests and sqs.gateway.requests, 20, interval=0.2)
        before = senders.of(pg)
        pg.execute("SELECT pg_reload_conf(), pg_sleep(0.3)")
        assert senders.of(pg) == before
        trust(private)
        wait_until(lambda: are_refused(True), 20, interval=0.2)


@pytest.mark.long
def test_names_without_an_answer_delay_no_other_webhook(pg, receiver):
    for number in range(30):
        pg.execute("SELECT outbox.create_webhook(%s, %s)", (str(number), f"http://{number}.silent.test:{receiver.server_port}"))
    emit(pg, 1)
    wait_until(lambda: pg.value("SELECT sum(in_flight) = 30 FROM outbox.stats()"))
    pg.execute("SELECT outbox.create_webhook('healthy', %s)", (f"http://healthy.test:{receiver.server_port}",))
    emit(pg, 1)
    receiver.wait(1, timeout=10)        # a lookup hangs for 70 seconds


def test_retry_after_is_honored_for_up_to_a_day(brokerless, receiver):
    hours = {"43200": 12, formatdate(time.time() + 43200, usegmt=True): 12, "172800": 24, "9" * 30: 24,
             formatdate(time.time() - 43200, usegmt=True): 0, "-43200": 0, "soon": 0}
    receiver.answer = lambda request: (429, {"Retry-AFTER": [*hours][int(request.path[1:])]}, b"")
    for number in range(len(hours)):
        create_webhook(brokerless, receiver, str(number))
    emit(brokerless, 1)
    wait_until(lambda: brokerless.value("SELECT bool_and(failed > 0) FROM outbox.webhooks"))
    assert brokerless.value("""SELECT array_agg(coalesce(extract(epoch FROM backoff_until - now()) / 3600, 0)::int ORDER BY name)
                                 FROM outbox.webhooks""") == [*hours.values()]


def test_a_request_is_repeated_whenever_its_idle_connection_was_just_closed(brokerless, receiver):
    def answer(request):
        is_reused = [each.client_port for each in receiver.requests].count(request.client_port) > 1
        return (lambda connection: None) if is_reused else 200

    receiver.answer = answer
    create_webhook(brokerless, receiver, "w")
    emit(brokerless, 1, 20)
    wait_webhook(brokerless, "w", "delivered = 20 OR failed > 0")
    assert brokerless.value("SELECT last_error FROM outbox.webhooks") is None


class ClosingLate(Handler):
    def end_headers(self):
        self.send_header("connection", "close")
        super().end_headers()

    def finish(self):
        time.sleep(0.5)


@pytest.mark.long
def test_closed_connections_keep_no_descriptors(pg, certificate):
    with closing(Receiver(certificate)) as receiver:
        receiver.RequestHandlerClass = ClosingLate
        create_webhook(pg, receiver, "w")
        emit(pg, 40)
        receiver.wait(40)
        sender, = senders.of(pg)
        wait_until(lambda: emit(pg, 1) or len(os.listdir(f"/proc/{sender}/fd")) < 20, 10, interval=0.5)


@pytest.mark.long
def test_a_sender_sleeps_while_it_waits_for_a_response(pg, receiver):
    receiver.answer = lambda request: time.sleep(2) or 200
    pg.execute("SELECT outbox.create_webhook('w', %s)", (f"http://healthy.test:{receiver.server_port}",))
    emit(pg, 1)
    wait_until(lambda: receiver.requests)
    sender, = senders.of(pg)
    before = processes.cpu_seconds(sender)
    time.sleep(1)
    assert processes.cpu_seconds(sender) - before < 0.2


class SuccessWithoutReading(Handler):
    def do_POST(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        self.close_connection = True
        time.sleep(1)


def test_a_success_does_not_count_if_it_has_cut_the_request_off(brokerless, receiver):
    receiver.RequestHandlerClass = SuccessWithoutReading
    create_webhook(brokerless, receiver, "w", body="payload")
    brokerless.execute("SELECT outbox.emit('t', to_jsonb(repeat('x', 10000000)))")
    wait_webhook(brokerless, "w", "delivered + failed > 0")
    assert brokerless.value("SELECT delivered FROM outbox.webhooks") == 0
