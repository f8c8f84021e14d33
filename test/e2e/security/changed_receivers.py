"""A change of a destination sends neither its stored credentials to another host, nor events that were to be transformed."""

import json

import psycopg
import pytest

from harness import transforms
from harness.handlers import emit
from harness.receiver import alter_webhook, create_webhook, wait_webhook
from harness.sql_edition import apply_config, pull_entry

OAUTH = {"token_url": "http://127.0.0.1:1/token", "client_id": "id", "client_secret": "hunter2"}


@pytest.mark.core("headers")
@pytest.mark.parametrize("key", ["headers", "auth"])
def test_stored_credentials_do_not_follow_the_url_to_another_host(brokerless, key):
    pg, login = brokerless, {key: {"headers": {"Authorization": "Bearer hunter2"}, "auth": OAUTH}[key]}
    pg.execute("SELECT outbox.create_webhook('a', 'https://localhost/a', %s)", (json.dumps(login),))
    for change in (lambda **options: alter_webhook(pg, "a", **options),
                   lambda **options: apply_config(pg, webhooks={"a": options})):
        for url in "https://127.0.0.1/a", "https://localhost:1/a", "http://localhost/a", "https://localhost@127.0.0.1/a":
            with pytest.raises(psycopg.errors.InvalidParameterValue, match=f'stored "{key}"'):
                change(url=url)
        change(url="https://LOCALHOST:443/b")
        assert "hunter2" in pg.value("SELECT outbox.export_config(true)::text")
        change(url="https://127.0.0.1", **login)
        change(url="https://127.0.0.1:1", **{key: None})
        assert "hunter2" not in pg.value("SELECT outbox.export_config(true)::text")
        change(url="https://localhost/a", **login)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="incomplete"):
        alter_webhook(pg, "a", auth={"token_url": "http://127.0.0.1:2"})


def test_the_stored_password_of_a_pull_does_not_follow_it_to_another_host(brokerless):
    brokerless.execute("""CREATE EXTENSION postgres_fdw; SELECT outbox.create_relay('r');
        CREATE SERVER app FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '1', dbname 'postgres');
        CREATE USER MAPPING FOR postgres SERVER app OPTIONS (user 'relay', password 'hunter2');
        CREATE FOREIGN TABLE app () SERVER app;
        INSERT INTO outbox.pull (target, options, log_id, paused_at)
        SELECT 'app', '{"keep_for": 172800}', log_id, now() FROM outbox.installation""")
    with pytest.raises(psycopg.errors.InvalidParameterValue, match='stored "password"'):
        apply_config(brokerless, pulls={"app": {"connection": pull_entry(2)["connection"]}})


def test_a_transform_is_removed_only_with_a_decision_about_the_events_that_wait(brokerless, receiver):
    def refused():
        for kind in "webhook", "relay":
            for call in (f"""alter_{kind}('a', '{{"transform": null}}')""", f"""apply_config('{{"{kind}s": {{"a": {{}}}}}}')""",
                         f"""alter_{kind}('a', '{{"transform": null, "send_untransformed": false}}')"""):
                with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="send_untransformed"):
                    pg.execute(f"SELECT outbox.{call}")

    pg = brokerless
    pg.execute(transforms.SCHEMA)
    create_webhook(pg, receiver, "a", max_backlog=3, **transforms.SHAPE)
    pg.execute("SELECT outbox.create_relay('a', %s)", (json.dumps(transforms.SHAPE),))
    pg.execute("SELECT outbox.pause_destination('webhook', 'a'), outbox.pause_destination('relay', 'outbox.webhooks')")
    emit(pg, 1, 5)
    refused()
    pg.execute("SELECT outbox.resume_destination('relay', 'outbox.webhooks')")
    wait_webhook(pg, "a", "backlog = 5")
    refused()
    for kind in "webhook", "relay":
        removal = json.dumps({"transform": None, "send_untransformed": True})
        assert "transform" not in pg.value(f"SELECT outbox.alter_{kind}('a', %s)::text", (removal,))
    pg.execute("SELECT outbox.resume_destination('webhook', 'a')")
    assert [request.json["payload"]["n"] for request in receiver.wait(5)] == [1, 2, 3, 4, 5]
