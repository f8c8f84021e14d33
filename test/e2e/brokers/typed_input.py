"""URLs, hosts, secrets and configuration as people paste them: read as meant, or refused with the cause."""

import json
from textwrap import indent

import psycopg
import pytest

from harness import roles
from harness.certificates import Authority
from harness.waiting import wait_until


def refusal(pg, sql, parameters=None):
    with pytest.raises(psycopg.Error) as raised:
        pg.execute(sql, parameters)
    return f"{raised.value.diag.message_primary} {raised.value.diag.message_hint}"


@pytest.mark.core
def test_a_pasted_url_is_refused_with_its_cause(brokerless):
    pg = brokerless
    for form in "\ufeff{}", "\u00a0{}", '"{}"', "<{}>", "\u201c{}\u201d", "${{URL}}":
        assert "scheme must be" in refusal(pg, "SELECT outbox.create_webhook('a', %s)", (form.format("http://127.0.0.1:1/"),))
        url = form.format("amqp://relay:s3cret@127.0.0.1:1/")
        message = refusal(pg, f"ALTER SYSTEM SET outbox_relay.amqp_url = '{url}'")
        assert "amqp://" in message and "s3cret" not in message


def test_a_secret_that_ends_in_a_space_gets_a_warning(brokerless, receiver):
    assert "space or a quote" in roles.warnings(brokerless, "postgres", "SELECT outbox.create_webhook('a', %s, %s)",
                                                (receiver.url, json.dumps({"secret": "whsec_c2VjcmV0 "})))[0]


def test_a_tls_file_that_cannot_be_loaded_is_reported_with_the_librarys_error(brokerless, receiver):
    pg = brokerless
    file, host = pg.directory / "indented.pem", receiver.url.removeprefix("http://")
    file.write_text(indent(Authority(pg.directory / "authority").ca_file.read_text(), "  "))
    tls, ca = f"host '{host}', tls 'on'", f"tls_ca_file '{file}'"
    cases = [(f"{tls}, tls_ca_file 'missing.pem'", "No such file"),
             (f"{tls}, tls_cert_file 'a', tls_key_file '-----BEGIN s3cret'", "not a path"),
             (f"{tls}, {ca}", "no certificate or crl found"), (f"protocol 'redis', {tls}, {ca}", "could not load the TLS CA file"),
             (f"protocol 'kafka', {tls}, {ca}", "ssl.ca.location"),
             (f"protocol 'sqs', region 'a', endpoint 'https://{host}', {ca}", "indented.pem")]
    for number, (options, cause) in enumerate(cases):
        pg.execute(f"""CREATE SERVER s{number} FOREIGN DATA WRAPPER outbox_relay OPTIONS ({options});
                       CREATE USER MAPPING FOR PUBLIC SERVER s{number} OPTIONS (user 'me', password 'pw12');
                       SELECT outbox.create_relay('r', '{{"server": "s{number}", "routing_key": "q"}}')""")
        pg.execute("SELECT outbox.emit('t', '{}')")
        wait_until(lambda cause=cause: cause in str(pg.execute("SELECT last_error FROM outbox.stats()")), 20, options)
        pg.execute("SELECT outbox.drop_relay('r')")
    assert "s3cret" not in pg.log_text()


def test_hosts_may_have_spaces_and_a_password_among_them_is_not_quoted(brokerless):
    create = "CREATE SERVER s FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '{}')"
    for host in "relay:s3cret@mq", "host=mq password=s3cret":
        message = refusal(brokerless, create.format(host))
        assert "user mapping" in message and "s3cret" not in message
    brokerless.execute(create.format(" 127.0.0.1:1 , 127.0.0.1:2\n"))


def test_paused_false_in_quotes_does_not_pause(brokerless):
    brokerless.execute("""SELECT outbox.apply_config('{"relays": {"r": {"paused": "false"}}}')""")
    assert brokerless.execute("SELECT paused FROM outbox.relay WHERE name = 'r'") == [(False,)]


@pytest.fixture
def login(stage):
    """Logs in with a credentials file, as a user whose password really ends in a space. Returns the refusal, if any."""
    def attempt(content):
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        try:
            stage.pg.execute("""SELECT outbox.declare_queue('default', 'typed', '{"dead_letters": false}')""")
        except psycopg.Error as error:
            return f"{error.diag.message_primary} {error.diag.message_hint}"
        return None

    path = stage.pg.directory / "credentials"
    stage.broker.add_user("typed", "s3cret ")
    stage.pg.set(outbox_relay__credentials_file=path)
    wait_until(lambda: stage.pg.value("SHOW outbox_relay.credentials_file") == str(path))
    yield attempt
    stage.broker.delete(queues=["typed"])
    stage.broker.change_user("delete_user", "typed")
    assert "s3cret" not in stage.pg.log_text()


def test_credentials_are_read_as_meant_or_refused_with_the_cause(login):
    document = '{"user": "typed", "password": "s3cret "}'
    causes = {
        "typed\ns3cret \n": None,
        f"// the broker\n{document}\n": None,
        f"\ufeff#broker\r\n/* of\r\nsearch */\r\n{document}\r\n": None,
        json.dumps({"SecretString": f"// the broker\n{document}"}): None,
        "\ufeff# the broker\r\ntyped\r\ns3cret \r\n": None,
        "\ufeffRABBITMQ_USER=typed # ours\r\nDB_PASSWORD=other\r\nRABBITMQ_PASSWORD='s3cret '\r\n": None,
        "AMQP_USER=typed\nAMQP_PASSWORD='s3cret '\n": "not RABBITMQ_USER and RABBITMQ_PASSWORD",
        "typed\ns3cret\u00fc".encode("latin-1"): "line 2 of the credentials is not UTF-8",
        '{"user": "typed",\n "password": s3cret}': "not valid JSON: line 2: invalid literal",
        '{"user": "typed", "password": 123456}': '"password" of the broker\'s credentials is not a string',
        '{"user": "typed", "password": "s3cret\u00fc"}'.encode("latin-1"): "not UTF-8",
        document.encode("utf-16"): "UTF-16"}
    results = {content: login(content) for content in causes}
    assert {content: result for content, result in results.items()
            if (result if causes[content] is None else causes[content] not in (result or ""))} == {}
    assert "s3cret" not in str(results.values()) and "123456" not in str(results.values())
