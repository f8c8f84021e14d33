"""The update gives stored rules the safe defaults, and `upgrade --check` prints a transaction that keeps their columns."""

import json
import os

import pytest
from jsonschema import Draft7Validator

from harness import releases, sql_edition

TABLES = """
    CREATE TABLE users (id int PRIMARY KEY, name text, password text, iban text, iban_new text);
    SELECT outbox.track('users', '{"exclude": ["iban"], "verbs": {"update": null}, "initiator_id_setting": "request.jwt.claims"}');
    CREATE TABLE listed (id int PRIMARY KEY, password text);
    SELECT outbox.track('listed', '{"columns": ["id", "password"]}');
    CREATE TABLE sessions (session_key text PRIMARY KEY);
    SELECT outbox.track('sessions');
"""
EXTENSION_ONLY = """SELECT outbox.alter_rule('users', '{"contract": "compatible"}');
                    CREATE TABLE ranked (id int PRIMARY KEY DEFERRABLE); SELECT outbox.track('ranked')"""
WITH_SCHEMAS = """SELECT payload, schema_version, outbox.event_schema(event_type, schema_version::int)
                    FROM outbox.event WHERE entity_type = 'users'"""


def columns_of_events(pg, dbname):
    pg.execute("INSERT INTO users VALUES (1); UPDATE users SET id = 2; INSERT INTO listed VALUES (1)", dbname=dbname)
    return [(event_type, " ".join(payload["data"]))
            for event_type, payload in pg.execute("SELECT event_type, payload FROM outbox.event ORDER BY id", dbname=dbname)]


def expected(columns):
    return [*((f"users.{verb}", columns) for verb in ("created", "deleted", "created")), ("listed.created", "id password")]


def run_printed_transaction(pg, command, monkeypatch, *options):
    command.use(pg)
    result, = command.json("upgrade", "--check", "-d", "kept", *options, code=7)
    assert [(item["check"], item["object"], item["advice"]) for item in result["items"][:3]] == [
        ("secret columns", "table public.users", "its events lose password, iban_new"),
        ("secret keys", "table public.sessions", "its events carry session_key as their entity_id"),
        ("initiator settings", "table public.users", '"initiator_id_setting" has "request.jwt.claims"')]
    (pg.directory / "outbox-relay").write_text(f"#!/bin/sh\ncat <<'SCRIPT'\n{sql_edition.SCRIPT}SCRIPT\n")
    (pg.directory / "outbox-relay").chmod(0o755)
    monkeypatch.setenv("PATH", f"{pg.directory}:{os.environ['PATH']}")
    (pg.directory / "upgrade.sql").write_text(result["sql"])
    pg.psql("-f", pg.directory / "upgrade.sql", dbname="kept", user=options[-1] if options else "postgres")


def test_the_sql_edition_of_1_6(make_server, command, monkeypatch):
    pg = sql_edition.stock_server(make_server)
    pg.psql("-c", "CREATE ROLE ann LOGIN", "-c", "CREATE DATABASE plain OWNER ann", "-c", "CREATE DATABASE kept OWNER ann")
    for dbname in "plain", "kept":
        with pg.connect(dbname, "ann") as session:
            session.execute(sql_edition.released_script("1.6"))
            session.execute(TABLES)
    run_printed_transaction(pg, command, monkeypatch, "-U", "ann")
    with pg.connect("plain", "ann") as session:
        session.execute(sql_edition.SCRIPT)
    assert columns_of_events(pg, "plain") == expected("id name")
    assert columns_of_events(pg, "kept") == expected("id name password iban_new")


@pytest.mark.parametrize("version", ["1.6", pytest.param("1.5", marks=pytest.mark.long)])
def test_the_rules_that_the_sql_edition_starts_to_run_are_listed(make_server, command, version):
    labels = {"labels": {"table": "labels", "key": "id", "value": "label"}}
    rules = {"plain": {"coalesce": False, "mask": {}}, "ranked": {"serialize": "statement"}, "merged": {"coalesce": True},
             "listed": {"lists": labels}, "hidden": {"condition": "n > 0", "mask": {"n": "redact"}},
             "varied": {"variant": "'big'", "enrich": {"one": "SELECT 1"}}}
    pg = command.use(sql_edition.stock_server(make_server))
    with pg.connect() as session:
        session.execute(sql_edition.released_script(version))
        session.execute("SET outbox.on_unsupported = warn; CREATE TABLE labels (id int, label int, PRIMARY KEY (id, label))")
        for table, rule in rules.items():
            deferrable = "DEFERRABLE" if table in ("ranked", "merged", "listed") else ""
            session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY {deferrable}, n int)")
            session.execute(sql_edition.call("track", table, rule))
        result, = command.json("upgrade", "--check", code=7)
        assert [(item["check"], item["object"], item["advice"]) for item in result["items"]] == [
            ("deferrable keys", "table public.ranked", "its key is deferrable"),
            ("ignored keys", "table public.hidden", 'its rule starts to use "condition", "mask"'),
            ("ignored keys", "table public.listed", 'its rule starts to use "lists"'),
            ("ignored keys", "table public.merged", 'its rule starts to use "coalesce"'),
            ("ignored keys", "table public.varied", 'its rule starts to use "enrich", "variant"')]
        assert "set_mask_salt" in command("upgrade", "--check", code=7)

        coalescing = "SELECT target::text FROM outbox.rules WHERE rule @> '{\"coalesce\": true}' ORDER BY 1"
        session.execute(sql_edition.SCRIPT)
        assert pg.execute(coalescing) == [("listed",), ("merged",), ("ranked",)]
        session.execute(result["items"][0]["keep"])
        assert pg.execute(coalescing) == [("listed",), ("merged",)]


@pytest.mark.long
def test_the_extension_of_1_6_and_its_dump(make_server, command, monkeypatch):
    pg = make_server(outbox_relay__databases="none")
    current, pg.bin = pg.bin, releases.programs("1.6")
    pg.start()
    for dbname in "plain", "kept", "restored":
        pg.execute(f"CREATE DATABASE {dbname}")
    for dbname in "plain", "kept":
        pg.execute(f"CREATE EXTENSION outbox_relay; {TABLES} {EXTENSION_ONLY}", dbname=dbname)
    pg.run_client("pg_dump", "-d", "plain", "-f", pg.directory / "dump.sql")
    pg.bin = current
    pg.restart()

    run_printed_transaction(pg, command, monkeypatch)
    with pg.connect("plain") as writer:     # its plan is older than the update
        with writer.transaction(force_rollback=True):
            writer.execute("INSERT INTO users VALUES (1)")
            assert "password" in json.dumps(writer.execute("SELECT payload FROM outbox.event").fetchall())
        pg.execute("ALTER EXTENSION outbox_relay UPDATE", dbname="plain")
        with writer.transaction(force_rollback=True):
            writer.execute("INSERT INTO users VALUES (1)")
            assert "password" not in json.dumps(writer.execute("SELECT payload FROM outbox.event").fetchall())
    pg.psql("-f", pg.directory / "dump.sql", dbname="restored")
    coalesces = "SELECT rule -> 'coalesce' FROM outbox.rules WHERE target = 'ranked'::regclass"
    assert [pg.value(coalesces, dbname=dbname) for dbname in ("plain", "restored", "kept")] == [True, True, False]
    for dbname, columns, version in ("plain", "id name", 2), ("restored", "id name", 2), ("kept", "id name password iban_new", 1):
        assert columns_of_events(pg, dbname) == expected(columns)
        for payload, given, schema in pg.execute(WITH_SCHEMAS, dbname=dbname):
            assert given == str(version) and Draft7Validator(schema).is_valid(payload), dbname


@pytest.mark.long
def test_the_tenants_of_1_6(make_server, command):
    def add_schema(name):
        pg.execute(f"""CREATE SCHEMA {name}; CREATE TABLE {name}.plan AS SELECT '{name}' AS name;
                       CREATE TABLE {name}.t (id int PRIMARY KEY)""")

    def clone(name):
        add_schema(name)
        pg.execute(pg.value("SELECT string_agg(pg_get_triggerdef(oid), ';') FROM pg_trigger WHERE tgrelid = 'template.t'::regclass")
                   .replace(" template.", f" {name}."))

    pg = make_server(outbox_relay__databases="none")
    current, pg.bin = pg.bin, releases.programs("1.6")
    pg.start().install()
    add_schema("template")
    pg.execute("""SELECT outbox.track('template.t', '{"enrich": {"plan": "SELECT name FROM plan"}, "serialize": "commit"}');
                  CREATE TABLE task (id int PRIMARY KEY, project_id int); SELECT outbox.track('task', '{"watch": ["id"]}');
                  CREATE TABLE note (LIKE task INCLUDING ALL); SELECT outbox.track('note')""")
    clone("old")
    pg.bin = current
    pg.restart().execute("""INSERT INTO template.t VALUES (1); INSERT INTO note VALUES (1, 1); UPDATE note SET project_id = 2;
                            TRUNCATE note""")
    command.use(pg)
    result, = command.json("upgrade", "--check", code=7)
    assert [(item["check"], item["object"]) for item in result["items"]] == [
        ("tenant moves", "table public.task"), ("cloned rules", "table old.t")]
    (pg.directory / "upgrade.sql").write_text(result["sql"])
    pg.psql("-f", pg.directory / "upgrade.sql")
    clone("new")
    pg.execute("INSERT INTO old.t VALUES (1); INSERT INTO new.t VALUES (1)")
    assert pg.execute("SELECT payload -> 'data' ->> 'plan' FROM outbox.event WHERE entity_type = 't' ORDER BY id") == [
        ("template",), ("old",), ("new",)]
