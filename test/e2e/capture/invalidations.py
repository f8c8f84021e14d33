"""Another session invalidates a rule's plan between a change and its commit, so the commit compiles the rule again."""

import json

import pytest

from harness import tracker
from harness.waiting import wait_until

SCHEMA = """
    CREATE TABLE t (id int PRIMARY KEY);
    CREATE TABLE other (id int);
    CREATE FUNCTION positive(n int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n > 0; END';
"""
RULES = {"enrich": {"coalesce": True, "enrich": {"x": "1"}},
         "condition": {"coalesce": True, "condition": "positive(id) AND positive(1)"}}
EVENTS = "SELECT event_type, entity_id FROM outbox.event WHERE entity_type <> 'command'"


@pytest.fixture
def pg(brokerless):
    brokerless.execute(SCHEMA)
    return brokerless


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.core("enrich")
def test_a_commit_survives_what_other_sessions_do_to_the_catalog(pg, rule):
    pg.execute("SELECT outbox.track('t', %s)", (json.dumps(RULES[rule]),))
    endings = [["COMMIT"], ["PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"]]
    # A database's first temporary table creates a schema.
    others = ["CREATE TEMP TABLE first ()", "ANALYZE t", "GRANT SELECT ON t TO PUBLIC", "ALTER FUNCTION positive COST 5"]
    cases = list(enumerate(((other, ending) for other in others for ending in endings), 1))
    with pg.connect() as session:
        for number, (other, ending) in cases:
            session.execute(f"BEGIN; INSERT INTO t VALUES ({number})")
            pg.execute(other)
            for statement in ending:
                session.execute(statement)
    assert pg.execute(f"{EVENTS} ORDER BY id") == [("t.created", str(number)) for number, _ in cases]


def test_a_commit_under_planes_rules_survives_an_analyze(make_server):
    pg = tracker.install(make_server(installed=True, outbox_relay__databases="none").start())
    with pg.connect(autocommit=False) as session:
        issue, = session.execute("INSERT INTO issues (name) VALUES ('a') RETURNING id::text").fetchone()
        pg.execute("ANALYZE issues")
        session.execute("SELECT FROM cycles")
        session.commit()
    assert pg.execute(EVENTS) == [("workitem.created", issue)]


def test_the_commit_of_a_handler_survives_an_analyze(pg):
    pg.execute("SELECT outbox.track('t', %s)", (json.dumps(RULES["enrich"]),))
    pg.execute("""
        CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql
            AS 'INSERT INTO public.t VALUES (1); SELECT pg_advisory_xact_lock(1); SELECT FROM public.other';
        SELECT outbox.create_relay('h', '{"handler": "public.handle", "entities": ["command"]}')""")
    with pg.connect() as holder:
        holder.execute("SELECT pg_advisory_lock(1)")
        pg.execute("SELECT outbox.emit('command.run', '{}', entity_type => 'command')")
        wait_until(lambda: pg.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"))
        pg.execute("ANALYZE t")
    assert wait_until(lambda: pg.execute(EVENTS)) == [("t.created", "1")]
