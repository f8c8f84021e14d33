"""`outbox-relay config` with a server."""

import json
import sys

import pytest

from harness import handlers
from harness.command import CONTROLS


@pytest.fixture
def file(tmp_path):
    return tmp_path / "outbox.yaml"


@pytest.mark.core
def test_the_plan_of_an_export_is_empty(command, resting, file):
    resting.execute(handlers.SCHEMA)
    handlers.create_relay(resting, lanes=2)
    handlers.create_inbox(resting, "work")
    resting.execute("""
        SELECT outbox.create_webhook('no', 'http://127.0.0.1:1/hunter2', '{"workspace_id": "1e3", "max_rate": 0.001}'),
               outbox.rotate_webhook_secret('no'), outbox.archive_to('{"command": "cat > ${HOME}/hunter2"}'),
               outbox.register_schema('1.0', '{"enum": [0.10000000000000000001, 1e40, null, "${A}", "on"]}'),
               outbox.pause_destination('relay', 'audit', %s)""", (CONTROLS,))
    for options in ([], ["--json"], ["--secrets"], ["--secrets", "--json"]):
        file.write_text(command("config", "export", *options))
        assert ("hunter2" in file.read_text()) == ("--secrets" in options)
        assert command.json("config", "plan", file, "--prune", "--exit-code") == []


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
@pytest.mark.core("LATIN1")
def test_a_plan_is_what_apply_does_and_a_variable_is_only_text(command, resting, file, monkeypatch, encoding):
    resting.execute(f"CREATE DATABASE other ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0")
    resting.execute("CREATE EXTENSION outbox_relay", dbname="other")
    monkeypatch.setenv("PGDATABASE", "other")
    monkeypatch.setenv("SECRET", secret := 'a", "b": #\\1')
    file.write_text("webhooks:\n  é:\n    url: http://127.0.0.1:1\n    secret: ${SECRET}\n", encoding="utf-8")
    planned = command.json("config", "plan", file, "--exit-code", code=6)
    assert command.json("config", "apply", file) == planned
    assert command.json("config", "export", "--secrets")["webhooks"]["é"]["secret"] == secret
    assert command.json("pause", "é")[0]["name"] == "é"
    file.write_text("webhooks: {}")
    assert command.json("config", "apply", file) == []
    assert "dropped" in command("config", "apply", file, "--prune")


def test_a_refused_entry_is_named_changes_nothing_and_shows_no_secret(command, resting, file, monkeypatch):
    monkeypatch.setenv("PGOPTIONS", "-c log_statement=all -c log_parameter_max_length_on_error=-1 -c auto_explain.log_verbose=on"
                                    " -c session_preload_libraries=auto_explain -c auto_explain.log_min_duration=0")
    good = {"url": "http://127.0.0.1:1/hunter2"}
    file.write_text(json.dumps({"webhooks": {"a": good}}))
    command("config", "plan", file)
    for secret in ("hunter2", "hunter2-" * 100, 'hunter2"\\\nhunter2', "x.Hunter2", "Hunter2" * 20):
        monkeypatch.setenv("S", secret)
        for wrong in ({"url": "${S}"}, {"timeout": "${S}"}, {"body": "a${S}"}, {"transform": "${S}"}, {"headers": secret},
                      {"auth": {"key": secret}}, {"secrte": secret}, {"retry_schedule": ["${S}"]}, {CONTROLS: 1},
                      {"secret": "s", "old_secret": "s", "old_secret_until": "${S}"}):
            file.write_text(json.dumps({"webhooks": {"a": good, "b": good | wrong}}))
            assert 'webhooks."b"' in command.error("config", "apply", file) and "unter2" not in command.errors
    assert resting.execute("TABLE outbox.webhooks") == [] and "unter2" not in resting.log_text()
    resting.execute("CREATE ROLE guest LOGIN")
    monkeypatch.delenv("PGOPTIONS")
    assert "only a superuser" in command.error("config", "plan", file, "-U", "guest")


def test_what_stays_different_from_the_file_is_named(command, resting, file, monkeypatch):
    def apply(options, code=0):
        file.write_text(f"webhooks: {{a: {{url: 'http://127.0.0.1:1', {options}}}}}")
        return command.error("config", "apply", file, code=code)

    assert "keeps" not in apply("headers: {A: b}")
    assert 'keeps its stored "headers"' in apply("paused: true") and '"paused" has no effect' in command.errors
    assert "keeps" not in apply("headers: null") + apply("")
    monkeypatch.setenv("P", "False")
    assert "reason of a pause" in apply("paused: '${P}'", code=1)
    assert "--secrets" in command.error("config", "export", code=0)


def test_a_plan_warns_of_events_that_have_not_reached_a_pruned_webhook(command, resting, file):
    resting.execute("SELECT outbox.create_webhook('a', 'http://127.0.0.1:1')")
    assert "outbox.webhooks" not in command("pause", "*")
    resting.execute("SELECT outbox.emit('a.b', '{}')")
    file.write_text("webhooks: {}")
    assert "discards its share of the 1 events" in command.error("config", "plan", file, "--prune", code=0)


def test_remember_drops_only_what_the_file_has_lost(command, resting, file, tmp_path):
    def apply(text, code=0):
        file.write_text(text)
        command.error("config", "apply", file, "--remember", tmp_path / "applied", code=code)
        return resting.execute("SELECT name, url FROM outbox.webhook ORDER BY name")

    resting.execute("SELECT outbox.create_webhook('customer', 'http://127.0.0.1:1')")
    customer = ("customer", "http://127.0.0.1:1")
    both = apply("webhooks: {a: {url: 'http://127.0.0.1:2'}, b: {url: 'http://127.0.0.1:3'}}\nschemas: {t: {type: object}}")
    assert len(both) == 3 and apply("webhooks: {customer: {url: ftp}}", code=1) == apply("", code=1) == both
    assert apply("webhooks: {a: {url: 'http://127.0.0.1:4'}}") == [("a", "http://127.0.0.1:4"), customer]
    assert resting.value("SELECT outbox.export_config() -> 'schemas'") == {}
    resting.execute("SELECT outbox.emit('t', '{}')")
    file.write_text("webhooks: {typo: {url: 'http://127.0.0.1:4'}}")
    assert "renamed to typo" in command.error("config", "apply", file, "--remember", tmp_path / "applied", code=1)
    assert apply("schemas: {}") == [customer]


def test_apply_gives_up_behind_an_open_transaction(command, resting, file):
    resting.execute("SELECT outbox.create_webhook('a', 'http://127.0.0.1:1')")
    file.write_text("webhooks: {a: {url: 'http://127.0.0.1:2'}}")
    with resting.connect() as other, other.transaction():
        other.execute("SELECT outbox.pause_destination('webhook', 'a')")
        assert "held a lock for 0.1 s" in command.error("config", "apply", file, "--lock-timeout=0.1")
    assert len(command.json("config", "apply", file)) == 1


def test_only_config_needs_pyyaml(command, resting, monkeypatch):
    monkeypatch.setitem(sys.modules, "yaml", None)
    assert "up to date" in command("upgrade")
    assert "needs the modules yaml" in command.error("config", "export")
