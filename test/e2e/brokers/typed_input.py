"""URLs, hosts, secrets and configuration as people paste them: read as meant, or refused with the cause."""

import json

import psycopg
import pytest

from harness import roles


def refusal(pg, sql, parameters=None):
    with pytest.raises(psycopg.Error) as raised:
        pg.execute(sql, parameters)
    return f"{raised.value.diag.message_primary} {raised.value.diag.message_hint}"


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


def test_hosts_may_have_spaces_and_a_password_among_them_is_not_quoted(brokerless):
    create = "CREATE SERVER s FOREIGN DATA WRAPPER outbox_relay OPTIONS (host '{}')"
    for host in "relay:s3cret@mq", "host=mq password=s3cret":
        message = refusal(brokerless, create.format(host))
        assert "user mapping" in message and "s3cret" not in message
    brokerless.execute(create.format(" 127.0.0.1:1 , 127.0.0.1:2\n"))


def test_paused_false_in_quotes_does_not_pause(brokerless):
    brokerless.execute("""SELECT outbox.apply_config('{"relays": {"r": {"paused": "false"}}}')""")
    assert brokerless.execute("SELECT paused FROM outbox.relay WHERE name = 'r'") == [(False,)]
