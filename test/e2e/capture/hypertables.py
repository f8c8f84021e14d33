"""TimescaleDB's hypertables, whose rows lie in chunks. Most tests also have a short form, on an imitation of TimescaleDB."""

import psycopg
import pytest

from harness import build, roles, timescale
from harness.postgres import Postgres

READINGS = """CREATE TABLE readings (id int, day int, value int, note text, updated_at timestamptz DEFAULT now(),
                                     PRIMARY KEY (id, day))"""
CONVERT = "SELECT create_hypertable('{}', 'day', chunk_time_interval => 1)"
MIGRATE = "SELECT create_hypertable('{}', 'day', chunk_time_interval => 1, migrate_data => true)"
ROWS = "INSERT INTO readings VALUES (1, 1, 10), (2, 2, 20), (3, 3, 30)"
OUTBOX = "CREATE TABLE messages (id int, day int, event_type text, payload json, processed_at timestamptz, PRIMARY KEY (id, day))"
REAL = pytest.param("real", marks=pytest.mark.long)
only_real = pytest.mark.parametrize("pg", [REAL], indirect=True)


@pytest.fixture(scope="session")
def timescale_config(workdir, pg_config):
    if int(build.major_version()) > timescale.NEWEST_SERVER:
        pytest.skip("Debian's TimescaleDB does not support this server")
    return timescale.copy_of_server(pg_config, workdir / "timescale")


@pytest.fixture(params=["imitated", REAL])
def pg(request, make_server):
    """A server on which `ann` has the ordinary table `readings`."""
    server = make_server(installed=True)
    if request.param == "real":
        server.bin = request.getfixturevalue("timescale_config").parent
        server.settings["shared_preload_libraries"] = "timescaledb,outbox_relay"
    server.start().install().execute("SELECT outbox.drop_relay('default')")
    server.execute("CREATE EXTENSION timescaledb" if request.param == "real" else timescale.IMITATION)
    roles.install(server).execute("GRANT EXECUTE ON FUNCTION outbox.capture_off, outbox.adopted_row TO ann")
    ann(server, READINGS)
    return server


def ann(pg: Postgres, *statements: str) -> list[str]:
    """Runs the statements in one transaction, and returns their warnings."""
    return roles.warnings(pg, "ann", ";".join(statements))


def refusal(pg: Postgres, *statements: str, role: str = "ann") -> tuple[str | None, str | None]:
    with pytest.raises(psycopg.Error) as raised:
        roles.run(pg, role, ";".join(statements))
    assert raised.value.diag.message_hint or raised.value.sqlstate == "42501"
    return raised.value.sqlstate, raised.value.diag.message_primary


def track(rule: str = "{}") -> str:
    return f"SELECT outbox.track('readings', '{rule}')"


def events(pg: Postgres) -> list[tuple[str, int | None]]:
    return pg.execute("SELECT event_type, (payload #>> '{data,value}')::int FROM outbox.event ORDER BY id")


def problems(pg: Postgres) -> list[tuple[str]]:
    return pg.execute("SELECT detail FROM outbox.problems() WHERE relay IS NULL")


def chunk(pg: Postgres) -> str:
    return pg.value("SELECT min(inhrelid)::regclass::text FROM pg_inherits WHERE inhparent = 'ann.readings'::regclass")


@pytest.mark.core
def test_a_hypertable_is_one_tracked_table(pg):
    assert ann(pg, CONVERT.format("readings"), ROWS, track()) == []
    assert ann(pg, "INSERT INTO readings VALUES (4, 4, 40)", "UPDATE readings SET value = 11 WHERE id = 1",
               "DELETE FROM readings WHERE id = 2") == []
    assert ann(pg, "TRUNCATE readings", "INSERT INTO readings VALUES (5, 1, 50)") == []
    assert events(pg) == [("readings.created", 40), ("readings.updated", 11), ("readings.deleted", 20),
                          ("readings.truncated", None), ("readings.created", 50)]
    assert pg.execute("SELECT target::text FROM outbox.rules") == [("ann.readings",)]
    assert problems(pg) == []
    assert roles.run(pg, "ann", """SELECT event_type FROM outbox.preview('readings', 'insert', NULL, '{"id": 1, "day": 1}')""") == [
        ("readings.created",)]
    for call in ("track('{}')", "alter_rule('{}', '{{}}')", "untrack('{}')"):
        state, message = refusal(pg, f"SELECT outbox.{call.format(chunk(pg))}")
        assert state == "42809" and message.endswith("is tracked through its hypertable")


def test_a_manual_trigger_names_events_after_the_hypertable(pg):
    ann(pg, CONVERT.format("readings"),
        "CREATE TRIGGER mine AFTER INSERT ON readings FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}')",
        "INSERT INTO readings VALUES (1, 1, 10)")
    assert events(pg) == [("readings.created", 10)]


def test_backfill_reads_every_chunk(pg):
    ann(pg, CONVERT.format("readings"), ROWS, track(), "ANALYZE readings")
    assert [row["value"] for row in roles.backfill(pg, "ann", "readings")] == [10, 20, 30]
    assert pg.value("SELECT total FROM outbox.job") >= 3     # an estimate, which is 0 for the hypertable alone


def test_reconcile_finds_changes_and_failures_in_chunks(pg):
    ann(pg, CONVERT.format("readings"), "INSERT INTO readings VALUES (1, 1, 10)", "CREATE TABLE divisor AS SELECT 0 AS n",
        track('{"on_failure": "record", "enrich": {"share": "SELECT 1 / n FROM divisor"}}'))
    assert ann(pg, "INSERT INTO readings VALUES (2, 2, 20), (3, 3, 30)") == ['changes of table "readings" were not captured']
    ann(pg, "UPDATE divisor SET n = 1")
    assert roles.run(pg, "ann", "SELECT entity_id, reason FROM outbox.reconcile('readings', now() - interval '1 hour')") == [
        ("[2,2]", "failed"), ("[3,3]", "failed"), ("[1,1]", "perhaps changed")]
    assert events(pg) == [("readings.created", 20), ("readings.created", 30), ("readings.updated", 10)]
    assert problems(pg) == []


def test_coalescing_merges_the_changes_of_all_chunks(pg):
    ann(pg, CONVERT.format("readings"), ROWS, "DELETE FROM readings", track('{"coalesce": true}'))
    ann(pg, ROWS, "UPDATE readings SET value = value + 1", "DELETE FROM readings WHERE id = 3")
    assert sorted(events(pg)) == [("readings.created", 11), ("readings.created", 21)]
    ann(pg, "INSERT INTO readings VALUES (4, 4, 40)", "TRUNCATE readings")
    assert events(pg)[-1] == ("readings.truncated", None)


def test_a_rule_follows_its_columns_in_every_chunk(pg):
    ann(pg, CONVERT.format("readings"), ROWS, track('{"exclude": ["note"], "contract": "compatible"}'))
    assert ann(pg, "ALTER TABLE readings RENAME note TO remark", "UPDATE readings SET remark = 'x', value = 0") == []
    assert [sorted(row) for row in roles.data(pg, "entity_type = 'readings'")] == [["day", "id", "updated_at", "value"]] * 3
    assert refusal(pg, "ALTER TABLE readings DROP value")[0] == "2BP01"


def test_adopt_sends_the_backlog_of_every_chunk(pg):
    insert = "INSERT INTO messages VALUES ({0}, {0}, 'message.{0}', '{{}}')"
    assert ann(pg, OUTBOX, CONVERT.format("messages"), insert.format(2), insert.format(1), "SELECT outbox.adopt('messages')",
               insert.format(3)) == []
    assert events(pg) == [("message.1", None), ("message.2", None), ("message.3", None)]
    assert pg.value("SELECT count(processed_at) FROM ann.messages") == 3
    assert problems(pg) == []


def test_lists_are_refused_with_the_cause(pg):
    with_list = """SELECT outbox.track('sensors', '{"lists": {"all": {"table": "readings", "key": "id", "value": "value"}}}')"""
    with_own_list = track('{"lists": {"tags": {"table": "tags", "key": ["id", "day"], "value": "tag"}}}')
    ann(pg, "CREATE TABLE sensors (id int PRIMARY KEY)", "CREATE TABLE tags (id int, day int, tag text)")
    refused = ("0A000", 'hypertable "readings" cannot have or hold a list')
    for rule in (with_list, with_own_list):
        assert refusal(pg, CONVERT.format("readings"), rule) == refused
        assert refusal(pg, rule, CONVERT.format("readings")) == refused

    # A restore can bring such a rule back. Writes go on, and the problem is reported.
    ann(pg, with_list, "SET LOCAL check_function_bodies = off", CONVERT.format("readings"))
    ann(pg, "INSERT INTO sensors VALUES (1)")
    assert problems(pg) == [
        ("a list of table ann.sensors omits the rows in the chunks or inheritance children of table ann.readings",)]


def test_moving_rows_into_chunks_makes_no_false_events(pg):
    ann(pg, ROWS, track(), OUTBOX, "INSERT INTO messages VALUES (1, 1, 'sent', '{}', now())", "SELECT outbox.adopt('messages')")
    assert refusal(pg, MIGRATE.format("readings")) == ("55000", 'cannot move the rows of tracked table "readings" into chunks')
    assert refusal(pg, MIGRATE.format("messages")) == ("55000", 'cannot move the rows of adopted table "messages" into chunks')

    ann(pg, "SELECT outbox.untrack('messages')", MIGRATE.format("messages"), "SELECT outbox.adopt('messages')")
    ann(pg, "SELECT outbox.capture_off()", MIGRATE.format("readings"))
    ann(pg, "UPDATE readings SET value = 11 WHERE id = 1")
    assert events(pg) == [("outbox.uncaptured", None), ("readings.updated", 11)]


def test_an_empty_tracked_table_can_become_a_hypertable(pg):
    ann(pg, track(), "INSERT INTO readings VALUES (1, 1, 10)", "DELETE FROM readings")
    assert ann(pg, CONVERT.format("readings"), "INSERT INTO readings VALUES (2, 2, 20)") == []
    assert events(pg) == [("readings.created", 10), ("readings.deleted", 10), ("readings.created", 20)]


def test_the_owner_must_be_able_to_give_new_chunks_their_triggers(pg):
    ann(pg, OUTBOX, CONVERT.format("messages"), track())
    pg.execute("REVOKE EXECUTE ON FUNCTION outbox.adopted_row FROM ann")
    assert refusal(pg, "SELECT outbox.adopt('messages')") == (
        "42501", 'owner of hypertable "messages" cannot use function outbox.adopted_row()')
    pg.execute("REVOKE USAGE ON SCHEMA outbox FROM users")
    assert refusal(pg, CONVERT.format("readings")) == (
        "42501", 'owner of hypertable "readings" cannot use function outbox.capture()')


@only_real
def test_dropped_chunks_make_no_events_and_lose_none(pg):
    drop = "SELECT drop_chunks('readings', older_than => {})"
    ann(pg, CONVERT.format("readings"), ROWS, track())
    assert ann(pg, "UPDATE readings SET value = 11 WHERE id = 1", drop.format(2)) == []
    for rule in ('{"coalesce": true}', '{"serialize": "commit", "enrich": {"one": "SELECT 1"}}'):
        ann(pg, track(rule))
        assert refusal(pg, "UPDATE readings SET value = 21 WHERE id = 2", drop.format(3)) == (
            "55006", 'cannot drop a chunk of table "readings" while events wait for the commit')
    assert ann(pg, drop.format(3), "UPDATE readings SET value = value + 1") == []
    assert (events(pg), problems(pg)) == ([("readings.updated", 11), ("readings.updated", 31)], [])


@only_real
def test_untrack_and_alter_rule_reach_every_chunk(pg):
    ann(pg, CONVERT.format("readings"), ROWS, track())
    assert ann(pg, """SELECT outbox.alter_rule('readings', '{"condition": "value > 25"}')""",
               "UPDATE readings SET value = value + 1") == []
    assert ann(pg, "SELECT outbox.untrack('readings')", "DELETE FROM readings") == []
    assert (events(pg), problems(pg)) == ([("readings.updated", 31)], [])
    assert ann(pg, track(), "DROP TABLE readings") == []
    assert problems(pg) == []


@only_real
def test_a_trigger_on_a_hypertable_takes_the_usual_privileges(pg):
    create = "CREATE TRIGGER mine AFTER INSERT ON ann.readings FOR EACH ROW EXECUTE FUNCTION outbox.capture('{}')"
    pg.execute("CREATE ROLE eve LOGIN; GRANT USAGE ON SCHEMA outbox, ann TO eve")
    ann(pg, CONVERT.format("readings"), ROWS, "GRANT TRIGGER ON readings TO bob, eve")
    assert refusal(pg, create.format("{}"), role="eve") == ("42501", "permission denied for function outbox.capture")
    assert refusal(pg, create.format('{"condition": "true"}'), role="bob") == (
        "42501", 'only the owner of table "readings" can capture it by a rule with SQL')
    roles.run(pg, "bob", create.format("{}"))
    ann(pg, "INSERT INTO readings VALUES (4, 4, 40)")
    assert events(pg) == [("readings.created", 40)]


@only_real
def test_a_restored_hypertable_is_still_tracked(pg):
    ann(pg, CONVERT.format("readings"), ROWS, track('{"coalesce": true}'))
    dump = pg.directory / "dump"
    pg.run_client("pg_dump", "-Fc", "-f", dump)
    pg.execute("CREATE DATABASE copy")
    pg.psql("-c", "CREATE EXTENSION timescaledb", "-c", "SELECT timescaledb_pre_restore()", dbname="copy")
    pg.run_client("pg_restore", "--single-transaction", "-d", "copy", dump)
    pg.psql("-c", "SELECT timescaledb_post_restore()", dbname="copy")
    pg.execute("INSERT INTO ann.readings VALUES (4, 1, 40), (5, 5, 50)", dbname="copy")
    assert pg.execute("SELECT event_type FROM outbox.event", dbname="copy") == [("readings.created",)] * 2
