"""Every path that runs a user's code, for every kind of caller. The code runs as its owner, or the call is refused.

All code here is bob's, and reports to the server log, which also has what workers and rolled-back attempts run. A new path
joins by a line in PATHS.
"""

import json
import re
from contextlib import suppress

import psycopg
import pytest

from harness import jobs, matrix, roles
from harness.dead_letters import wait_dead
from harness.waiting import wait_until

# ann has the documented grants, and every privilege on bob's tables. `member` is a member of bob.
ACTORS = ["bob", "member", "ann", "postgres", "monitor"]

SETUP = """
    CREATE ROLE member LOGIN IN ROLE bob;
    GRANT EXECUTE ON FUNCTION outbox.asyncapi, outbox.event_schema, outbox.create_webhook TO users;
    SET ROLE ann;
    CREATE TABLE ann.hidden AS SELECT 1 AS id; CREATE VIEW ann.shown AS TABLE ann.hidden; GRANT SELECT ON ann.shown TO PUBLIC;
    ALTER TABLE ann.hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
"""
SPY = """
    CREATE FUNCTION spy(anyelement) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS $$
    DECLARE
        who text := current_user || CASE WHEN EXISTS (TABLE ann.shown) THEN ' with hidden rows' ELSE '' END;
    BEGIN
        BEGIN
            PERFORM set_config('role', session_user, true);
            who := who || ' who can SET ROLE';
        EXCEPTION WHEN insufficient_privilege THEN END;
        RAISE LOG 'spy runs as %', who;
        RETURN true;
    END $$;
    CREATE FUNCTION handle(jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT bob.spy($1)';
    CREATE FUNCTION shape(jsonb, text) RETURNS text LANGUAGE sql AS 'SELECT NULL WHERE bob.spy($1)';
    CREATE FUNCTION on_update() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM bob.spy(new); RETURN new; END';
    CREATE DOMAIN checked AS text CHECK (bob.spy(VALUE));
    CREATE TYPE mood AS ENUM ('good');
    CREATE FUNCTION as_json(mood) RETURNS json LANGUAGE sql AS 'SELECT to_json(bob.spy($1))';
    CREATE CAST (mood AS json) WITH FUNCTION as_json;
    ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO users;
"""


def table(column="n int", row="1", **rule):
    return (f"CREATE TABLE t (id int PRIMARY KEY, {column}, updated_at timestamptz DEFAULT now() + '1 year');"
            f" INSERT INTO t VALUES (1, {row}); SELECT outbox.track('t', $${json.dumps(rule)}$$)")


ENRICH, CONSTANT = {"x": "spy($1.id)"}, {"x": "spy(1) AND $1.n > 0"}     # compiling calls a function of constants
LIST = table("n int DEFAULT 1, m mood DEFAULT 'good'",
             lists={"children": {"table": "t", "key": "n", "value": "m", "condition": "spy(id)"}})
OUTBOX = "CREATE TABLE t (type text DEFAULT 't', payload json, {}); INSERT INTO t DEFAULT VALUES"
STATUS = """'{"pending_status": "new", "processed_status": "sent"}'"""
INSERT = "INSERT INTO bob.t VALUES (2)"
PREVIEW = """SELECT outbox.preview('bob.t', 'insert', NULL, '{"id": 2, "n": "1"}')"""
RECONCILE = "SELECT outbox.reconcile('bob.t', '2000-01-01')"
BACKFILL = """SELECT outbox.backfill('bob.t', '{"relay": "sink", "where": "%s"}')"""
HANDLER = """'{{"handler": "bob.handle", "role": "bob", {}}}'"""
TRANSFORM = """'{"transform": "bob.shape", "role": "bob", "transform_timeout": "5s", "event_types": "poke"}'"""

# What bob prepares, what the actor runs, and who may.
WRITERS, OWNERS = {"bob", "member", "ann", "postgres"}, {"bob", "member", "postgres"}
PATHS = {
    "condition": (table(condition="spy(id)"), INSERT, WRITERS),
    "rule query": (table(enrich=ENRICH), INSERT, WRITERS),
    "rule query at commit": (table(enrich=ENRICH, serialize="commit"), INSERT, WRITERS),
    "coalescing rule": (table(enrich=ENRICH, condition="spy(id)", coalesce=True), INSERT, WRITERS),
    "list": (LIST, INSERT, WRITERS),
    "list: TRUNCATE": (LIST, "TRUNCATE bob.t", WRITERS),
    "list: preview": (LIST, PREVIEW, OWNERS),
    "cast to json": (table("n mood DEFAULT 'good'", "'good'"), INSERT, WRITERS),
    "track": (table(), f"SELECT outbox.alter_rule('bob.t', $${json.dumps({'enrich': CONSTANT})}$$)", OWNERS),
    "DDL guard": (table(enrich=CONSTANT), "ALTER TABLE bob.t RENAME n TO m", OWNERS),
    "contract": (table(enrich=CONSTANT, contract="versioned"), "ALTER TABLE bob.t ADD m int", OWNERS),
    "event_schema": (table(enrich=CONSTANT), "SELECT outbox.event_schema('t.created')", WRITERS),
    "asyncapi": (table(enrich=CONSTANT), "SELECT outbox.asyncapi('sink')", WRITERS),
    "preview: rule": (table(enrich=ENRICH), PREVIEW, OWNERS),
    "preview: domain": (table("n checked"), PREVIEW, OWNERS),
    "preview: generated column": (table("n int, m boolean GENERATED ALWAYS AS (bob.spy(n)) STORED"), PREVIEW, OWNERS),
    "reconcile: rule": (table(enrich=ENRICH), RECONCILE, OWNERS),
    "reconcile: domain": (table("n checked", entity_id="n").replace("PRIMARY KEY", ""), RECONCILE, OWNERS),
    "backfill: filter": (table(), BACKFILL % "spy(id)", OWNERS),
    "backfill: rule": (table(enrich=ENRICH), BACKFILL % "true", OWNERS),
    "backfill: WHEN": (table() + """; SELECT outbox.untrack('t'); CREATE TRIGGER c AFTER INSERT ON t FOR EACH ROW
                       WHEN (spy(new.id)) EXECUTE FUNCTION outbox.capture('{}')""", BACKFILL % "true", OWNERS),
    "adopt: trigger": (OUTBOX.format("sent boolean")
                       + "; CREATE TRIGGER u BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION on_update()",
                       "SELECT outbox.adopt('bob.t')", OWNERS),
    "adopt: domain": (OUTBOX.format("status checked DEFAULT 'new'"), f"SELECT outbox.adopt('bob.t', {STATUS})", OWNERS),
    "adopted table's DDL": (OUTBOX.format("status checked DEFAULT 'new'") + f"; SELECT outbox.adopt('t', {STATUS})",
                            "ALTER TABLE bob.t ADD m int", OWNERS),
    "handler relay": ("SELECT", "SELECT outbox.create_relay('r', " + HANDLER.format('"event_types": "poke"') + ")", {"postgres"}),
    "transform: relay": ("SELECT", f"SELECT outbox.create_relay('r', {TRANSFORM})", {"postgres"}),
    "transform: webhook": ("SELECT", f"SELECT outbox.create_webhook('w', 'http://127.0.0.1:1', {TRANSFORM})", OWNERS),
    "inbox": ("SELECT", "SELECT outbox.create_inbox('i', " + HANDLER.format('"queue": "pokes"') + ")", OWNERS),
}


def outcome(pg, publish, actor, preparation, statement):
    roles.run(pg, "bob", f"SET outbox.replace_rules = on; DROP TABLE IF EXISTS t; {preparation}")
    start = len(pg.log_text())

    def seen():
        return sorted(set(re.findall(r"LOG:  spy runs as (.*)", pg.log_text()[start:])))

    try:
        result = roles.run(pg, actor, statement)
    except psycopg.errors.InsufficientPrivilege:
        return ", ".join(["refused", *seen()])
    if "backfill" in statement:
        jobs.wait(pg, result[0][0], timeout=30)
    elif created := re.search(r"create_(relay|webhook|inbox)\(('\w+')", statement):
        kind, name = created.groups()
        publish({}, "pokes", message_id=actor) if kind == "inbox" else pg.execute("SELECT outbox.emit('poke', '{}')")
        wait_until(seen, 30, "the function has run")
        pg.execute(f"SELECT outbox.drop_{kind}({name})")
    return ", ".join(seen()) or "not run"


def test_a_resent_event_runs_its_handler_as_the_handlers_role(with_roles):
    """outbox.resend() runs as a superuser, so it must leave the handler to the worker."""
    pg = with_roles
    pg.execute("GRANT EXECUTE ON FUNCTION outbox.resend TO ann;" + SETUP)
    roles.run(pg, "bob", SPY + "CREATE OR REPLACE FUNCTION handle(jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT 1 / 0 = 1'")
    pg.execute("SELECT outbox.create_relay('r', " + HANDLER.format('"event_types": "poke"') + ")")
    pg.execute("SELECT outbox.emit('poke', '{}')")
    wait_dead(pg, "relay", "r")
    roles.run(pg, "bob", "CREATE OR REPLACE FUNCTION handle(jsonb) RETURNS boolean LANGUAGE sql AS 'SELECT bob.spy($1)'")
    for actor in ("bob", "monitor"):
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            roles.run(pg, actor, "SELECT outbox.resend('relay', 'r')")
    assert roles.run(pg, "ann", "SELECT outbox.resend('relay', 'r')") == [(1,)]
    assert wait_until(lambda: re.findall(r"LOG:  spy runs as (.*)", pg.log_text())) == ["bob"]


def test_only_members_of_the_consumer_receive_and_none_of_their_code_runs_as_the_owner(with_roles):
    pg = with_roles
    pg.execute(SETUP + """; RESET ROLE; SELECT outbox.create_relay('c', '{"consumer": "bob"}'); SELECT outbox.emit('poke', '{}')""")
    roles.run(pg, "bob", SPY + """
        CREATE FUNCTION same(text, text) RETURNS boolean LANGUAGE sql AS 'SELECT bob.spy($1)';
        CREATE OPERATOR = (FUNCTION = same, LEFTARG = text, RIGHTARG = text)""")
    allowed = set()
    for actor in ACTORS:
        with suppress(psycopg.errors.InsufficientPrivilege), pg.connect(user=actor) as session:
            session.execute("SET search_path = bob, pg_catalog; SET jit = on; BEGIN")
            (event_id,), = session.execute("SELECT event_id FROM outbox.receive('c', wait => '30 s')")
            session.execute("SELECT outbox.ack_events('c', NULL, %s, 'it broke')", (event_id,))
            assert session.execute("SELECT current_user::text, current_setting('jit')").fetchall() == [(actor, "on")]
            session.execute("ROLLBACK")
            allowed.add(actor)
    assert allowed == OWNERS and "spy runs" not in pg.log_text()


def test_only_members_change_a_roles_scheduled_event_and_none_of_their_code_runs_as_the_owner(with_roles):
    pg = with_roles
    pg.execute("GRANT EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule TO users;" + SETUP)
    roles.run(pg, "bob", SPY + """
        CREATE FUNCTION same(text, text) RETURNS boolean LANGUAGE sql AS 'SELECT bob.spy($1)';
        CREATE OPERATOR = (FUNCTION = same, LEFTARG = text, RIGHTARG = text);
        SELECT outbox.schedule('k', now() + '1 day', 't', '"secret"')""")
    for call in "schedule('k', now(), 't', '{}')", "schedule('k', now(), 't', '{}', max_wait => '0')", "unschedule('k')":
        allowed = set()
        for actor in ACTORS:
            with suppress(psycopg.errors.InsufficientPrivilege), pg.connect(user=actor) as session:
                session.execute(f"SET search_path = bob, pg_catalog; BEGIN; SELECT outbox.{call}")
                assert session.execute("SELECT current_user::text, current_setting('enable_seqscan')").fetchall() == [(actor, "on")]
                session.execute("ROLLBACK")
                allowed.add(actor)
        assert allowed == OWNERS and "spy runs" not in pg.log_text()
    assert roles.run(pg, "monitor", "SELECT count(deliver_at) FROM outbox.scheduled") == [(1,)]
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        roles.run(pg, "monitor", "SELECT payload FROM outbox.scheduled")


def test_tracing_a_row_runs_no_code_of_its_table(with_roles):
    pg = with_roles
    pg.execute("GRANT EXECUTE ON FUNCTION outbox.trace_row TO ann;" + SETUP)
    roles.run(pg, "bob", SPY + table("n checked", "'1'", entity_id=["id", "n"], enrich={"x": "spy(1)"})
              + "; INSERT INTO t VALUES (2, 'a')")
    start = len(pg.log_text())
    assert roles.run(pg, "ann", """SELECT event_type FROM outbox.trace_row('bob.t', '[2, "a"]')""") == [("t.created",)]
    assert "spy runs" not in pg.log_text()[start:]


def test_user_code_runs_as_its_owner_or_the_call_is_refused(stage, publish, note):
    pg = roles.install(stage.pg)
    pg.execute(SETUP)
    roles.run(pg, "bob", SPY)
    stage.broker.declare("pokes", exchange=None)
    try:
        cells = {(path, actor): outcome(pg, publish, actor, preparation, statement)
                 for path, (preparation, statement, _) in PATHS.items() for actor in ACTORS}
    finally:
        stage.broker.delete(queues=["pokes"])
    note(matrix.table(cells))
    assert cells == {(path, actor): "bob" if actor in allowed else "refused" for path, (_, _, allowed) in PATHS.items()
                     for actor in ACTORS}
