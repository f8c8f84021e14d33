"""export_config() and apply_config(), and the procedures of docs/how-to/copy-configuration.md."""

import json
import re
import shutil
import sys
import textwrap

import psycopg
import pytest

from harness import handlers, processes
from harness.console import PACKAGE
from harness.consumer import read_queue
from harness.pages import section
from harness.receiver import create_webhook, verified
from harness.waiting import wait_until

LOOPBACK = {"outbox_relay__webhook_allowed_networks": "127.0.0.1"}
SECRETS = ("hidden-path", "hidden-header", "hidden-command", "whsec_")


def export(pg, secrets=True, dbname="postgres"):
    return pg.value("SELECT outbox.export_config(%s)", (secrets,), dbname)


def apply(pg, config, dbname="postgres", dry_run=False, prune=False):
    return pg.execute("SELECT * FROM outbox.apply_config(%s, %s, %s)", (json.dumps(config), dry_run, prune), dbname)


def shell_steps(heading):
    found = re.findall(r"^( *)```sh\n(.*?)^\1```$", section("how-to/copy-configuration.md", heading), re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(code) for _, code in found]


def run(pg, step, **variables):
    # The server's user may be unable to read the checkout.
    shutil.copytree(PACKAGE, pg.directory / "packages", dirs_exist_ok=True)
    step = f'outbox-relay() {{ PYTHONPATH=packages {sys.executable} -m outbox_relay.cli "$@"; }}\n{step}'
    environment = processes.environment(PATH=f"{pg.bin}:/usr/bin:/bin", **variables)
    return processes.run(["bash", "-eo", "pipefail", "-c", step], env=environment, cwd=pg.directory).stdout


@pytest.fixture
def pg(start_installed):
    """Its database `postgres` has one of everything, and `empty` has only the handler."""
    pg = start_installed(outbox_relay__databases="none", **LOOPBACK)
    pg.execute(handlers.SCHEMA)
    pg.execute("CREATE DATABASE empty TEMPLATE postgres", dbname="template1")
    handlers.create_relay(pg, lanes=2)
    handlers.create_inbox(pg, "work")
    pg.execute("""
        SELECT outbox.alter_relay('default', '{"exchange": "plane", "max_retained": "1GB"}'),
               outbox.pause_destination('relay', 'audit', 'later'),
               outbox.create_webhook('a "b"', 'http://127.0.0.1:1/hidden-path', '{"headers": {"x-key": "hidden-header"}}'),
               outbox.rotate_webhook_secret('a "b"'), outbox.register_schema('t', '{"const": null, "paused": 1}'),
               outbox.archive_to('{"command": "hidden-command"}')""")
    return pg


@pytest.mark.core
def test_a_copy_equals_the_original_and_a_dry_run_and_a_second_call_change_nothing(pg):
    config, before = export(pg), export(pg, dbname="empty")
    planned = apply(pg, config, "empty", dry_run=True)
    assert export(pg, dbname="empty") == before
    assert apply(pg, config, "empty") == planned
    assert sorted(planned, key=str) == [
        ("archive", None, "created", None), ("inboxes", "in", "created", None), ("relays", "audit", "created", None),
        ("relays", "default", "altered", ["exchange", "max_retained"]), ("schemas", "t", "created", None),
        ("webhooks", 'a "b"', "created", None)]
    assert export(pg, dbname="empty") == config
    assert apply(pg, config, "empty", prune=True) == []


@pytest.mark.core
def test_secrets_are_exported_only_on_request_and_survive_a_document_without_them(pg):
    config, public = export(pg), export(pg, secrets=False)
    assert [secret in json.dumps(document) for document in (config, public) for secret in SECRETS] == [True] * 4 + [False] * 4
    assert apply(pg, public, prune=True) == []
    public["webhooks"]['a "b"']["max_rate"] = 5
    assert apply(pg, public) == [("webhooks", 'a "b"', "altered", ["max_rate"])]
    assert export(pg)["webhooks"]['a "b"'] == config["webhooks"]['a "b"'] | {"max_rate": 5}
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="secrets => true"):
        apply(pg, public, "empty")


def test_missing_options_are_reset_but_only_prune_drops_and_only_in_the_given_sections(pg):
    config = {"relays": {"default": {}}, "webhooks": {}, "archive": None}
    assert apply(pg, config) == [("relays", "default", "altered", ["exchange", "max_retained"])]
    assert sorted(row[:3] for row in apply(pg, config, prune=True)) == [
        ("archive", None, "dropped"), ("relays", "audit", "dropped"), ("webhooks", 'a "b"', "dropped")]
    assert [section for section, entries in sorted(export(pg).items()) if entries] == ["inboxes", "relays", "schemas"]


def test_another_spelling_and_a_start_or_pause_are_no_change(pg):
    config = {"relays": {"new": {"handler": "app.on_event", "lanes": "2", "start": "beginning", "paused": True, "max_rate": None}}}
    assert apply(pg, config) == [("relays", "new", "created", None)]
    pg.execute("SELECT outbox.resume_destination('relay', 'new')")
    assert apply(pg, config) == []
    assert not pg.value("SELECT paused FROM outbox.relay WHERE name = 'new'")


def test_a_handler_keeps_its_role(pg):
    config = {"relays": {"audit": {"handler": "app.on_event"}}, "inboxes": {"in": {"queue": "work", "handler": "app.on_event"}}}
    assert apply(pg, config) == [("relays", "audit", "altered", ["lanes"])]


@pytest.mark.parametrize("section, entry", [("webhooks", {"url": "http://127.0.0.1:1"}), ("relays", {})])
def test_a_transform_keeps_its_role_and_both_go_with_the_transform(pg, section, entry):
    pg.execute("CREATE ROLE tenant; CREATE FUNCTION shape(jsonb, text) RETURNS jsonb LANGUAGE sql AS 'SELECT $1'")
    transformed = entry | {"transform": "public.shape"}
    apply(pg, {section: {"x": transformed | {"role": "tenant"}}})
    for no_role in ({}, {"role": None}, {"role": ""}):
        assert apply(pg, {section: {"x": transformed | no_role}}) == []
    changed = apply(pg, {section: {"x": transformed | {"transform_timeout": 50}}})
    assert changed == [(section, "x", "altered", ["transform_timeout"])]
    assert export(pg)[section]["x"]["role"] == "tenant"
    assert apply(pg, {section: {"x": entry}}) == [(section, "x", "altered", ["role", "transform", "transform_timeout"])]
    assert apply(pg, {section: {"x": transformed | {"role": "tenant"}}}) == [(section, "x", "altered", ["role", "transform"])]


def test_a_paused_default_is_copied_paused_but_only_once(pg):
    config = {"relays": {"default": {"paused": "hold", "exchange": "x"}}}
    assert [row[2:] for row in apply(pg, config, "empty")] == [("paused", None), ("altered", ["exchange"])]
    assert export(pg, dbname="empty")["relays"] == config["relays"]
    pg.execute("SELECT outbox.resume_destination('relay', 'default')", dbname="empty")
    assert apply(pg, config, "empty") == []


def test_a_dry_run_warns_of_the_events_that_pruning_would_discard(pg):
    pg.execute("SELECT outbox.emit('other', '{}') FROM generate_series(1, 3)")
    assert 'dropping relay "audit" discards about 3 pending events' in pg.psql(
        "-c", """SELECT outbox.apply_config('{"relays": {"default": {}}}', dry_run => true, prune => true)""")


def test_bad_input_names_its_entry_shows_no_secret_and_changes_nothing(pg):
    url = "http://127.0.0.1:1/hidden-path"
    before = export(pg)
    for config, message in [
            ([], "needs a JSON object"), ({"relay": {}}, '"relay" is invalid'), ({"relays": []}, '"relays" is invalid'),
            ({"webhooks": {"b": url}}, '"webhooks"."b" is invalid'), ({"archive": "x"}, '"archive" is invalid'),
            ({"relays": {"good": {}, "later": {"lanes": 0}}}, 'relays."later": '),
            ({"relays": {"outbox.webhooks": {}}}, "is reserved"), ({"relays": {"audit": {"lanes": 3}}}, 'has no "handler"'),
            ({"webhooks": {"b": {"url": url, "secret": "hidden-header\n"}}}, 'webhooks."b": invalid secret'),
            ({"webhooks": {"b": {"url": "ftp://hidden-path"}}}, 'webhooks."b": '),
            ({"inboxes": {"b": {"queue": "q", "handler": "missing"}}}, 'inboxes."b": '),
            ({"schemas": {"b": {"type": 1}}}, 'schemas."b": '),
            ({"schemas": {str(i): {} for i in range(20_001)}}, "more than 20000 entries")]:
        with pytest.raises(psycopg.Error, match=message) as error:
            apply(pg, config)
        assert error.value.diag.message_hint and "hidden" not in str(error.value)
    assert export(pg) == before


def test_the_setup_is_repeated_on_each_shard(pg):
    pg.execute("CREATE DATABASE second TEMPLATE empty")
    url = f"postgresql://postgres@127.0.0.1:{pg.port}/"
    (step,) = shell_steps("## Repeat a setup on each shard")
    run(pg, step, FIRST=url + "postgres", SHARDS=f"{url}empty {url}second")
    assert export(pg, dbname="empty") == export(pg, dbname="second") == export(pg)


def test_an_edited_file_is_applied_as_meant_and_a_broken_one_stays_out_of_the_server_log(pg):
    pg.execute("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="latin")
    (step,) = shell_steps("## Repeat a setup on each shard")
    loop, file = re.sub(r".*> outbox.yaml\n", "", step), pg.directory / "outbox.yaml"
    shard = f"postgresql://postgres@127.0.0.1:{pg.port}/latin"
    file.write_bytes('{\r\n"schemas": {"t": {"const": "\u00fc"}}\r\n}\r\n'.encode("utf-8-sig"))
    run(pg, loop, SHARDS=shard)
    assert pg.value("SELECT outbox.export_config() #>> '{schemas,t,const}'", dbname="latin") == "\u00fc"

    file.write_text('{"webhooks": {"a": {"secret": "s3cret}}}')
    assert "outbox.yaml: line 1" in run(pg, f"({loop}) 2>&1 || true", SHARDS=shard)
    assert "s3cret" not in pg.log_text()


@pytest.mark.server(wal_level="logical", **LOOPBACK)
def test_a_migration_by_logical_replication_keeps_every_destination(stage, make_server, receiver, publish):
    def work(pg, number):
        pg.execute("INSERT INTO t VALUES (%s)", (number,))
        publish({"n": number}, "work", message_id=str(number))
        wait_until(lambda: pg.value("SELECT count(*) FROM log") == 2 * number)

    old = stage.pg
    new = make_server(outbox_relay__amqp_url=stage.broker.url(), **LOOPBACK).start()
    stage.broker.declare("moved", exchange="moved")
    old.execute("""
        CREATE TABLE t (id int PRIMARY KEY);
        CREATE TABLE log (event_id text PRIMARY KEY);
        CREATE FUNCTION note(event jsonb) RETURNS void LANGUAGE sql AS $$ INSERT INTO log VALUES (event ->> 'event_id') $$;
        SELECT outbox.track('t', '{"contract": "versioned"}'), outbox.alter_relay('default', '{"exchange": "moved"}'),
               outbox.create_relay('audit', '{"handler": "public.note"}'),
               outbox.create_inbox('in', '{"queue": "work", "handler": "public.note"}');
        ALTER TABLE t ADD added int""")
    secret = create_webhook(old, receiver, "a")
    subscribe, finish, switch = shell_steps("## Migrate by logical replication")
    try:
        stage.broker.declare("work", exchange="nowhere")
        run(old, subscribe, OLD=old.dsn(), NEW=new.dsn())
        work(old, 1)
        old.execute("SELECT outbox.schedule('k', now() + '1 day', 't', '{}')")
        assert {row[0] for row in new.execute("SELECT problem FROM outbox.problems()")} == {"paused", "subscription not captured"}
        assert "apply_config" in new.value("SELECT reasons::text FROM outbox.health()")
        wait_until(lambda: run(old, finish, OLD=old.dsn()).split()[-1] == "0")
        wait_until(lambda: new.value("SELECT count(*) FROM log") == 2 and new.execute("TABLE t"))
        assert "resumed" in run(old, switch, OLD=old.dsn(), NEW=new.dsn())
        assert [pg.value("SELECT count(*) FROM outbox.scheduled") for pg in (old, new)] == [0, 1]
        work(new, 2)
        wait_until(lambda: new.value("SELECT status FROM outbox.health()") == "ok")
        sent = [str(pg.value("SELECT event_id FROM outbox.event")) for pg in (old, new)]
        assert [message.event_id for message in read_queue(stage.broker, "moved", set(sent), 30)] == sent
    finally:
        stage.broker.delete(queues=["moved", "work"], exchanges=["moved", "nowhere"])
    assert verified(secret, receiver.wait(2)) == [True, True] and stage.broker.depth(stage.queue) == 0
    assert new.value("SELECT max(version) FROM outbox.schema_history") == 2


@pytest.mark.parametrize("restored, subscribed", [(True, False), (False, True), (True, True)])
def test_only_a_restored_database_with_a_subscription_waits(stage, restored, subscribed):
    pg = stage.pg
    pg.execute("CREATE DATABASE copy")
    pg.execute("CREATE EXTENSION outbox_relay", dbname="copy")
    if restored:
        run(pg, 'pg_dump --schema-only "$OLD" | psql "$NEW"', OLD=pg.dsn(), NEW=pg.dsn("copy"))
    if subscribed:
        pg.execute("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)", dbname="copy")
        pg.execute("DROP SUBSCRIPTION s", dbname="copy")
    event_id = str(pg.value("SELECT outbox.emit('t', '{}')", dbname="copy"))
    assert (pg.value("SELECT state FROM outbox.stats()", dbname="copy") == "paused") == (restored and subscribed)
    if restored and subscribed:
        pg.execute("SELECT outbox.resume_destination('relay', 'default')", dbname="copy")
    assert len(read_queue(stage.broker, stage.queue, {event_id}, 30)) == 1


@pytest.mark.parametrize("then", ["restore", "pause"])
def test_a_configuration_ends_the_pause_of_the_guard_but_not_that_of_a_user(make_server, then):
    pg = make_server(outbox_relay__amqp_url="amqp://127.0.0.1:1").start()
    pg.execute("CREATE EXTENSION outbox_relay; UPDATE outbox.installation SET restored = true")
    pg.execute("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)")
    if then == "restore":
        pg.execute("CREATE DATABASE copy")
        run(pg, 'pg_dump --no-subscriptions "$OLD" | psql "$NEW"', OLD=pg.dsn(), NEW=pg.dsn("copy"))
    else:
        pg.execute('CREATE ROLE "the migration guard" SUPERUSER LOGIN')
        with pg.connect(user="'the migration guard'") as user:
            user.execute("SELECT outbox.pause_destination('relay', 'default')")
    changes = apply(pg, {"relays": {"default": {}}}, "copy" if then == "restore" else "postgres")
    assert changes == ([] if then == "pause" else [("relays", "default", "resumed", None)])


def test_the_guard_ignores_a_schema_named_outbox_in_a_database_without_the_extension(make_server):
    pg = make_server().start()
    pg.execute("CREATE SCHEMA outbox; CREATE FUNCTION outbox.database_problems() RETURNS int RETURN 1")
    pg.execute("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)")
    assert pg.value("SELECT count(*) FROM pg_subscription") == 1
