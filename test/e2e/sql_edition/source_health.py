"""outbox.health() and outbox.problems() in the SQL edition. `bob` watches, and has only the purpose "operator"."""

import psycopg
import pytest

from harness import roles, sql_edition
from harness.pages import blocks, problem_sections
from harness.sql_edition import CLAIM_LEASE, KEEP_EVENTS, SCRIPT, call

TABLE = "CREATE TABLE {0} (id int PRIMARY KEY, note text DEFAULT 'VALUE') {1}; SELECT outbox.track('{0}');"


@pytest.fixture
def pg(make_server):
    server = sql_edition.install(sql_edition.stock_server(make_server))
    roles.run(server, "ann", TABLE.format("t", "") + "SELECT outbox.grant_access('bob', 'operator')")
    return server


def problems(pg, max_delay="5 min"):
    return roles.run(pg, "bob", "SELECT severity, problem FROM outbox.problems(%s)", (max_delay,))


def capture_problems(pg, after):
    roles.run(pg, "ann", after)
    return [" | ".join(row) for row in roles.run(pg, "bob", "SELECT severity, problem, detail FROM outbox.problems('1 day')")]


@pytest.mark.core
def test_events_that_no_second_server_takes_or_delivers_are_reported(pg):
    pg.execute("INSERT INTO t VALUES (1)")
    assert roles.run(pg, "bob", "SELECT * FROM outbox.health()") == [("ok", [])]
    ((status, (reason,)),) = roles.run(pg, "bob", "SELECT * FROM outbox.health('0')")
    assert status == "failing" and reason.startswith("pull stalled: ") and "no puller" in reason and "VALUE" not in reason
    pg.execute(KEEP_EVENTS)
    assert (problems(pg), problems(pg, "0")) == ([], [("failing", "no puller")])
    assert pg.value(CLAIM_LEASE) == "granted" and problems(pg, "0") == []
    pg.execute("UPDATE outbox.sql_edition_kept SET pulled_at = now() - interval '8 days'")
    assert problems(pg) == [("degraded", "old kept events")]
    with pytest.raises(psycopg.errors.NullValueNotAllowed):
        pg.execute("SELECT outbox.health(NULL)")


def test_a_trigger_that_does_not_fire_is_reported_until_it_is_repaired(pg):
    pg.execute("CREATE ROLE puller LOGIN; SELECT outbox.grant_access('puller', 'pull')")
    roles.run(pg, "ann", TABLE.format("p", "PARTITION BY LIST (id)") + "CREATE TABLE part PARTITION OF p DEFAULT")
    track = "SELECT outbox.track('t')"
    row, truncate = 'DROP TRIGGER "!outbox_capture" ON t;', 'DROP TRIGGER "!outbox_capture_truncate" ON t;'
    other_calls = f"{SCRIPT}; SELECT outbox.track('p')"
    replace = "CREATE TABLE copy (LIKE t INCLUDING ALL); DROP TABLE t; ALTER TABLE copy RENAME TO t;"
    disabled = "degraded | capture disabled | table public.{}: a capture trigger is disabled"
    missing = "failing | capture disabled | table public.t: a capture trigger is missing"
    child = "degraded | capture disabled | table public.child: it inherits from a tracked table, but is not tracked"
    renamed = "ALTER TABLE t RENAME TO u; SELECT outbox.track('u'); ALTER TABLE u RENAME TO t;"
    for change, problem, repair in (
            ("ALTER TABLE t DISABLE TRIGGER USER", disabled.format("t"), track),
            ("ALTER TABLE part DISABLE TRIGGER USER", disabled.format("part"), "ALTER TABLE part ENABLE TRIGGER USER"),
            ('ALTER TABLE t ENABLE REPLICA TRIGGER "!outbox_capture"', disabled.format("t"), "ALTER TABLE t ENABLE TRIGGER USER"),
            ("CREATE TABLE child () INHERITS (t)", child, "DROP TABLE child"),
            (truncate, missing, track), (row, missing, f"{track}; SELECT outbox.untrack('t')"),
            (f"{track}; {row} {truncate} {other_calls}", missing, track),
            (replace + other_calls, missing, "SELECT outbox.untrack('t')"),
            (renamed + row + truncate, missing, "DROP TABLE t")):
        assert capture_problems(pg, change) == [problem]
        assert roles.run(pg, "puller", "SELECT * FROM outbox.capture_problems()") == [tuple(problem.split(" | "))]
        assert capture_problems(pg, repair) == []


def test_a_changed_key_is_reported_before_and_after_a_write_and_no_lock_is_awaited(pg):
    (problem,) = capture_problems(pg, "ALTER TABLE t ADD a int; " + call("track", "t", {"ordering_key": "a"})
                                  + "; ALTER TABLE t DROP a, ADD api_token text")
    assert problem.startswith("degraded | rule needs review | table public.t: ") and "ordering_key" in problem
    with pg.connect() as migration, migration.transaction():
        migration.execute("LOCK t")
        roles.run(pg, "bob", "SET statement_timeout = '5s'; SELECT outbox.health()")
    assert capture_problems(pg, "INSERT INTO t VALUES (1)") == [problem]
    ((_, repair),) = blocks(problem_sections()["rule needs review"])
    assert capture_problems(pg, repair.replace("issues", "t")) == []
    assert pg.value("SELECT hidden FROM outbox.rules") == ["api_token"]
    assert capture_problems(pg, "SET outbox.on_unsupported = warn;" + call("track", "t", {"data_query": "SELECT 1"})) == [
        "degraded | capture disabled | table public.t: its rule has an unsupported key that can hide data, so it makes no events"]
    keyless = call("track", "t", {"columns": ["id"], "data_query": None}) + "; ALTER TABLE t DROP id"
    assert capture_problems(pg, keyless)[0] == (
        "failing | capture disabled | table public.t: its rule has neither a key nor a column left")


def test_a_column_that_a_restore_leaves_out_is_reported_before_any_write(pg):
    roles.run(pg, "ann", call("track", "t", {"exclude": ["note"]}) + "; ALTER TABLE t ALTER note RESET (n_distinct_inherited)")
    assert problems(pg) == []
    roles.run(pg, "ann", "ALTER TABLE t ADD n int")
    with sql_edition.restore(pg) as copy:
        ((problem, detail),) = copy.execute("SELECT problem, detail FROM outbox.problems()")
    assert problem == "rule needs review" and "left out: n." in detail


def test_an_update_from_1_5_keeps_the_grants_on_health_and_reports_a_lost_rule(make_server):
    pg = sql_edition.stock_server(make_server)
    pg.execute("""CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_monitor;
                  ALTER DATABASE postgres OWNER TO ann""")
    stripped = "\n".join(line for line in sql_edition.released_script("1.5").split("\n") if not line.startswith("--"))
    roles.run(pg, "ann", f"""{stripped}; {TABLE.format('t', '')}
                             GRANT USAGE ON SCHEMA outbox TO bob;
                             GRANT EXECUTE ON FUNCTION outbox.health TO bob WITH GRANT OPTION""")
    roles.run(pg, "ann", SCRIPT)
    for role in "bob", "watcher":
        assert roles.run(pg, role, "SELECT status, left(reasons[1], 9) FROM outbox.health()") == [("degraded", "rule lost")]
    assert pg.value("SELECT has_function_privilege('bob', 'outbox.health(interval)', 'EXECUTE WITH GRANT OPTION')")
    roles.run(pg, "ann", f"REVOKE ALL ON FUNCTION outbox.health FROM pg_monitor; {SCRIPT}")
    assert not pg.value("SELECT has_function_privilege('watcher', 'outbox.health(interval)', 'EXECUTE')")
