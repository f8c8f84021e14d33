"""outbox.adopt() with "deduplicate": false, and what operators can do with events whose IDs are not recorded."""

import json

import psycopg
import pytest

from harness import roles, sources
from harness.pages import run_sql
from harness.receiver import create_webhook
from harness.waiting import wait_until

RANDOM_ID, ORDERED_ID = "0190aabb-ccdd-4eef-8000-00000000abcd", "0190aabb-ccdd-7eef-8000-00000000abcd"
TABLE = f"""CREATE TABLE t (n serial, id uuid DEFAULT '{RANDOM_ID}', type text DEFAULT 'placed', payload jsonb DEFAULT '0',
                            entity_type text DEFAULT 'order', entity_id text DEFAULT '1', due timestamptz);"""
INSERT = "INSERT INTO t DEFAULT VALUES;"
COUNTS = f"SELECT count(*), (SELECT count(*) FROM outbox.emitted) FROM outbox.event WHERE event_id = '{RANDOM_ID}'"


@pytest.fixture
def pg(with_roles):
    with_roles.execute(TABLE)
    return roles.with_operator(with_roles)


def adopt(pg, **options):
    """Returns the warnings."""
    return roles.warnings(pg, "postgres", "SELECT outbox.adopt('t', %s)", (json.dumps({"deduplicate": False} | options),))


def ask(pg, sql, *parameters):
    return roles.run(pg, "oncall", sql, parameters or None)


def states(pg, entity_id="1"):
    return dict(ask(pg, "SELECT name, state FROM outbox.trace_entity('order', %s)", entity_id))


@pytest.mark.core
def test_no_id_is_recorded_for_an_old_row_a_new_one_or_one_that_waits_for_the_commit(pg):
    pg.execute(INSERT + """CREATE TABLE merged (id int PRIMARY KEY); SELECT outbox.track('merged', '{"coalesce": true}')""")
    assert adopt(pg, carry_over=True) == []
    pg.execute(INSERT + "INSERT INTO merged VALUES (1);" + INSERT)
    assert pg.execute(COUNTS) == [(3, 0)]

    twice = ['rows of table "t" may be sent a second time']
    assert (adopt(pg, carry_over=True, deduplicate=True), pg.execute(COUNTS)) == (twice, [(4, 1)])
    assert (adopt(pg, carry_over=True, deduplicate=True), pg.execute(COUNTS)) == ([], [(4, 1)])
    assert (adopt(pg, carry_over=True), pg.execute(COUNTS)) == (twice, [(7, 1)])


def test_a_call_that_omits_an_earlier_option_warns(pg):
    adopt(pg, keep_rows=False, columns={"ordering_key": "n", "project_id": "n"})
    assert adopt(pg, keep_rows=False, columns={"ordering_key": "n", "project_id": None}) == []
    assert roles.warnings(pg, "postgres", "SELECT outbox.adopt('t')") == [
        'field "ordering_key" no longer uses column "n"',
        'option "deduplicate" is reset to its default', 'option "keep_rows" is reset to its default']


def test_a_call_that_detects_a_new_or_ignored_column_warns(pg):
    detected = ['field "ordering_key" now uses column "ordering_key"']
    adopt(pg)
    pg.execute("ALTER TABLE t ADD ordering_key text")
    assert adopt(pg) == detected
    assert adopt(pg, columns={"ordering_key": None}) == []
    assert adopt(pg) == detected
    assert adopt(pg) == []


def test_a_trace_tells_the_events_with_one_id_apart(pg):
    def traced():
        return [state for state, in ask(pg, "SELECT state FROM outbox.trace_entity('order', '1')")]

    adopt(pg)
    pg.execute(INSERT)
    wait_until(lambda: traced() == ["processed"])
    pg.execute("SELECT outbox.pause_destination('relay', 'sink')")
    wait_until(lambda: not pg.pids("outbox_relay lane"))
    pg.execute(INSERT * 2)
    ask(pg, "SELECT outbox.skip_event('relay', 'sink', %s)", RANDOM_ID)
    assert traced() == ["processed", "dead", "unclaimed"]


def test_a_dump_keeps_the_option(pg):
    adopt(pg)
    dump = pg.run_client("pg_dump", "--table=t")
    pg.execute("DROP TABLE t")
    run_sql(pg, dump)
    pg.execute(INSERT * 2)
    assert pg.execute(COUNTS) == [(2, 0)]


def test_it_is_refused_with_deliver_at_whichever_comes_first(pg):
    scheduled = {"columns": {"deliver_at": "due"}}
    for earlier in {}, scheduled | {"deduplicate": True}:
        adopt(pg, **earlier)
        with pytest.raises(psycopg.errors.InvalidParameterValue, match='cannot be false with the field "deliver_at"'):
            adopt(pg, **scheduled)
    with pytest.raises(psycopg.errors.InvalidParameterValue, match='cannot be false with the field "deliver_at"'):
        pg.execute("""CREATE TRIGGER manual AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION
                      outbox.adopted_row('no_deduplication', 'event_type=type', 'payload=payload', 'deliver_at=due');""" + INSERT)


def test_it_is_refused_for_a_new_and_for_a_running_pull(brokerless, make_server):
    sources.prepare(brokerless, sources.open_source(make_server(shared_preload_libraries="")))
    for _ in range(2):
        with pytest.raises(psycopg.errors.InvalidParameterValue, match="cannot be false for a foreign table"):
            sources.adopt(brokerless, deduplicate=False)
        sources.adopt(brokerless, deduplicate=True)


@pytest.mark.server(outbox_relay__webhook_allowed_networks="127.0.0.1")
@pytest.mark.parametrize("event_id", [RANDOM_ID, ORDERED_ID], ids=["UUIDv4", "UUIDv7"])
def test_an_event_is_traced_by_its_entity_and_is_skipped_and_discarded_by_its_id(pg, receiver, event_id):
    assert "deduplicate" not in pg.value("SELECT detail FROM outbox.trace(%s)", (event_id,))
    adopt(pg)
    create_webhook(pg, receiver, "hook")
    pg.execute("INSERT INTO t (id) VALUES (%s)", (event_id,))
    wait_until(lambda: states(pg) == {"sink": "processed", "hook": "processed"}, 60)
    for function in "trace", "trace_event":
        (state, detail), = ask(pg, f"SELECT state, detail FROM outbox.{function}(%s)", event_id)
        assert state == "unknown" and '"deduplicate": false, such as public.t' in detail and "trace_entity" in detail

    # The same ID again: the skip must pass over the event that has been delivered.
    destinations = "FROM (VALUES ('relay', 'sink'), ('webhook', 'hook')) AS d (kind, name)"
    receiver.answer = lambda _: 503
    pg.execute("SELECT outbox.pause_destination('relay', 'sink')")
    wait_until(lambda: pg.value("SELECT bool_and(state = 'paused') FROM outbox.stats() WHERE relay = 'sink'"), 60)
    pg.execute("INSERT INTO t (id, entity_id) VALUES (%s, '2')", (event_id,))
    wait_until(lambda: states(pg, "2") == {"sink": "unclaimed", "hook": "parked"}, 60)
    assert ask(pg, f"SELECT outbox.skip_event(kind, name, %s) {destinations}", event_id) == [(True,), (True,)]
    pg.execute("SELECT outbox.resume_destination('relay', 'sink')")
    wait_until(lambda: ask(pg, "SELECT state FROM outbox.trace_event(%s)", event_id) == [("dead",), ("dead",)], 60)
    pg.execute("CALL outbox.drain_destination('relay', 'sink')")
    assert ask(pg, f"SELECT outbox.discard_dead(kind, name, %s) {destinations}", event_id) == [(1,), (1,)]
    wait_until(lambda: states(pg, "2") == {"sink": "discarded", "hook": "discarded"}, 60)
