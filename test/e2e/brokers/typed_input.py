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
    for form, cause in {"\ufeff{}": "invisible", "\u00a0{}": "invisible", '"{}"': "Remove the quotes", "<{}>": "brackets",
                        "\u201c{}\u201d": "typographic", "${{URL}}": "not replaced"}.items():
        assert cause in refusal(pg, "SELECT outbox.create_webhook('a', %s)", (form.format("http://127.0.0.1:1/"),))
        url = form.format("amqp://relay:s3cret@127.0.0.1:1/")
        message = refusal(pg, f"ALTER SYSTEM SET outbox_relay.amqp_url = '{url}'")
        assert cause in message and "s3cret" not in message


def test_a_url_or_secret_that_is_valid_but_mistyped_gets_a_warning(brokerless, receiver):
    for name, path, options, warning in [("a", "/\u00a0", {}, "probably not what you meant"),
                                         ("b", "/${TOKEN}", {}, "probably not what you meant"),
                                         ("c", "/", {"secret": "whsec_c2VjcmV0 "}, "space or a quote")]:
        assert warning in roles.warnings(brokerless, "postgres", "SELECT outbox.create_webhook(%s, %s, %s)",
                                         (name, receiver.url + path, json.dumps(options)))[0]


SLIPS = {"s3cret\u00a0": "invisible", '"s3cret"': "quote", "\u201cs3cret\u201d": "quote", "<s3cret>": "brackets",
         "${s3cret}": "not replaced", "$API_KEY": "not replaced", "%API_KEY%": "not replaced", "s3cret # live": "comment"}


def assert_one_warning(pg, cause, sql, parameters=None):
    warning, = roles.warnings(pg, "postgres", sql, parameters)
    assert cause in warning and "s3cret" not in warning


def test_a_slip_in_any_value_of_a_webhook_is_named_at_the_call(brokerless, receiver):
    auth = {"token_url": f" {receiver.url}\n", "client_id": "me", "client_secret": "a+/="}
    cases = [({"requests": {"*": "PUT /documents\u00a0"}}, "invisible"), ({"headers": {"Authorization": "Bearer "}}, "no cred"),
             ({"auth": auth | {"token_url": f"{receiver.url}/s3cret\u00a0"}}, "invisible"),
             ({"auth": auth | {"client_secret": "s3cret\n"}}, "whitespace"), ({"workspace_id": "${s3cret}"}, "not replaced")]
    for text, cause in SLIPS.items():
        cases += [(options, cause) for options in (
            {"secret": text}, {"headers": {"Authorization": f"Bearer {text}"}}, {"headers": {"X-Api-Key": text}},
            {"auth": auth | {"parameters": {"resource": text}}},
            *({"auth": auth | {member: text}} for member in ("client_id", "client_secret", "scope", "audience")))]
    create = "SELECT outbox.create_webhook(%s, %s, %s)"
    for number, (options, cause) in enumerate(cases):
        assert_one_warning(brokerless, cause, create, (str(number), receiver.url, json.dumps(options)))
    meant = {"auth": auth, "secret": "$a+/=", "headers": {"If-Match": '"1"', "X-Meta": '{"a": 1}', "X-Auth": 'Token token="a"'}}
    assert roles.warnings(brokerless, "postgres", create, ("meant", receiver.url, json.dumps(meant))) == []
    assert_one_warning(brokerless, "not replaced", """SELECT outbox.alter_webhook('meant', '{"secret": "${s3cret}"}')""")


def test_a_slip_in_a_brokers_login_or_path_is_named_at_the_call(brokerless):
    pg = brokerless
    pg.execute("CREATE SERVER s FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '127.0.0.1:1', tls 'on', tls_ca_file 'a');"
               " CREATE USER MAPPING FOR PUBLIC SERVER s OPTIONS (user 'me', password 'a')")
    for text, cause in (SLIPS | {"s3cret\n": "whitespace"}).items():
        assert_one_warning(pg, cause, f"ALTER USER MAPPING FOR PUBLIC SERVER s OPTIONS (SET password '{text}')")
        assert_one_warning(pg, cause, f"ALTER SERVER s OPTIONS (SET tls_ca_file '{text}')")


def test_a_tls_file_that_cannot_be_loaded_is_reported_with_its_slip(brokerless, receiver):
    pg = brokerless
    text = Authority(pg.directory / "authority").ca_file.read_text()
    files = {"is indented": indent(text, "  ").encode(), "lost line breaks": text.replace("\n", "\\n").encode(),
             "UTF-16": text.encode("utf-16"), "in quotes": f'"{text}"'.encode()}
    slips = {"invisible": "tls_ca_file 'ca.pem\u00a0'", "not a path": "tls_cert_file 'a', tls_key_file '-----BEGIN s3cret'"}
    for number, (cause, content) in enumerate(files.items()):
        (pg.directory / f"{number}.pem").write_bytes(content)
        slips[cause] = f"tls_ca_file '{pg.directory}/{number}.pem'"
    host = receiver.url.removeprefix("http://")
    cases = [(f"host '{host}', tls 'on', {options}", cause) for cause, options in slips.items()]
    cases += [(f"{options}, {slips['is indented']}", "is indented") for options in (
        f"protocol 'kafka', host '{host}', tls 'on'", f"protocol 'redis', host '{host}', tls 'on'",
        f"protocol 'sqs', region 'a', endpoint 'https://{host}'")]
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
        "typed\ns3cret  \n": "the password starts or ends with whitespace",
        f"Fetching the secret\n{document}\n": "the password looks like JSON",
        '{"user": "typed",\n "password": s3cret}': "line 2 has a value without double quotes",
        '{"user": "typed", "password": 123456}': '"password" of the broker\'s credentials is not a string',
        '{"user": "typed", "password": "s3cret\u00fc"}'.encode("latin-1"): "not UTF-8",
        document.encode("utf-16"): "UTF-16"}
    results = {content: login(content) for content in causes}
    assert {content: result for content, result in results.items()
            if (result if causes[content] is None else causes[content] not in (result or ""))} == {}
    assert "s3cret" not in str(results.values()) and "123456" not in str(results.values())
