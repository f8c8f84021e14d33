"""Installing and updating the SQL edition, what it refuses, pulling it, and the switch to the extension."""

import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import build, releases, roles, sql_edition
from harness.pages import blocks, section
from harness.receiver import create_webhook, wait_webhook
from harness.sql_edition import SCRIPT, call, take, warnings_of
from harness.waiting import wait_until

TABLE = "CREATE TABLE t (id int PRIMARY KEY, note text DEFAULT 'n')"


@pytest.fixture
def pg(make_server):
    return sql_edition.install(sql_edition.stock_server(make_server))


@pytest.mark.core
def test_both_commands_of_the_manual_print_the_script():
    (cat,) = re.findall(r"^(cat .*) > outbox.sql$", section("how-to/managed.md", "## Capture changes at the source"), re.MULTILINE)
    assert subprocess.check_output(cat, shell=True, cwd=build.SOURCE, text=True) == SCRIPT
    command = [sys.executable, "-m", "outbox_relay.cli", "sql-edition"]
    assert subprocess.check_output(command, cwd=build.SOURCE / "python/src", text=True) == SCRIPT


def test_what_it_lacks_is_an_error_or_on_request_a_warning(pg):
    with pg.connect(user="ann") as ann:
        warnings = warnings_of(ann)
        ann.execute(TABLE)
        lacking = {'"serialize"': call("track", "t", {"serialize": True}),
                   '"data_query"': call("track", "t", {"data_query": "SELECT 1"}),
                   '"previous_query"': call("track", "t", {"previous_query": "SELECT 1", "data_query": None}),
                   "create_relay": "SELECT outbox.create_relay('r')"}
        for number, (name, sql) in enumerate(lacking.items()):
            with pytest.raises(psycopg.errors.FeatureNotSupported, match=f"does not support .*{name}.*\nHINT"):
                ann.execute(sql)
            ann.execute(f"BEGIN; SET LOCAL outbox.on_unsupported = warn; {sql}; COMMIT")
            ann.execute(f"INSERT INTO t VALUES ({number}); TRUNCATE t")
            assert name in warnings[number]
        ann.execute(call("alter_rule", "t", {"previous_query": None}) + "; INSERT INTO t VALUES (9)")
        assert take(ann, "entity_id") == ["0", None, "9"]


def test_an_update_rewrites_the_functions_and_keeps_the_events_which_warn_when_nobody_pulls(pg):
    with pg.connect(user="ann") as ann:
        warnings = warnings_of(ann)
        ann.execute(SCRIPT.replace("record AS data", "record AS older"))
        ann.execute(f"{TABLE}; SELECT outbox.track('t'); INSERT INTO t VALUES (1)")
        ann.execute(SCRIPT, prepare=True)
        ann.execute("""UPDATE outbox.event SET created_at = now() - interval '2 days';
                       ALTER TABLE outbox.sql_edition_event ALTER id RESTART 10000; INSERT INTO t VALUES (2)""")
        ids = [event_id for event_id, in ann.execute("SELECT event_id FROM outbox.event ORDER BY id")]
        assert ids == sorted(ids) and {event_id.version for event_id in ids} == {7}
        assert [next(iter(payload)) for payload in take(ann, "payload")] == ["older", "data"]
        assert warnings == ["events have waited in outbox.sql_edition_event for more than a day"]
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match='belongs to role "ann"'):
        pg.execute(SCRIPT)


def test_two_updates_and_a_migration_of_two_tables_all_succeed(pg):
    roles.run(pg, "ann", f"{TABLE}; CREATE TABLE u (LIKE t INCLUDING ALL); SELECT outbox.track('t'), outbox.track('u')")
    with ThreadPoolExecutor() as pool, pg.connect(user="ann") as migration:
        migration.execute("BEGIN; ALTER TABLE u ADD n int")
        updates = [pool.submit(roles.run, pg, "ann", SCRIPT) for _ in range(2)]
        wait_until(lambda: pg.value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'ann'"
                                    " AND wait_event_type IN ('Lock', 'Timeout')") == 2)
        migration.execute("ALTER TABLE t ADD n int; COMMIT")
        for update in updates:
            update.result()
        migration.execute("INSERT INTO t VALUES (1)")
        assert take(migration) == [{"id": 1, "note": "n", "n": None}]


def test_it_takes_over_from_an_installed_capture_sql_table_by_table(pg):
    with pg.connect(user="ann") as ann:
        ann.execute(releases.file_of("1.5", "examples/managed/capture.sql"))
        ann.execute(f"{TABLE}; CREATE TRIGGER old AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION outbox_capture()")
        with pytest.raises(psycopg.errors.DuplicateObject):
            ann.execute("SELECT outbox.track('t')")
        ann.execute("INSERT INTO t VALUES (1); DROP TRIGGER old ON t; SELECT outbox.track('t'); INSERT INTO t VALUES (2)")
        assert (pg.execute("SELECT entity_id FROM outbox_events"), take(ann, "entity_id")) == ([("1",)], ["2"])


def test_the_truncation_of_one_partition_does_not_empty_a_mirror(pg, brokerless, receiver):
    create_webhook(brokerless, receiver, "index", mirror=True)
    sql_edition.pull(brokerless, pg)
    roles.run(pg, "ann", f"""{TABLE} PARTITION BY LIST (id);
        CREATE TABLE one PARTITION OF t FOR VALUES IN (1); CREATE TABLE two PARTITION OF t DEFAULT; INSERT INTO t VALUES (1), (2);
        {call('track', 'one', {'entity': 't'})}; {call('track', 'two', {'entity': 't'})}; COMMIT; TRUNCATE one""")
    wait_webhook(brokerless, "index", "dead = 1", 20)
    assert receiver.accepted() == []
    roles.run(pg, "ann", "TRUNCATE t")
    assert b"t.truncated" in wait_until(receiver.accepted)[0].body


@pytest.mark.core
def test_the_manual_s_switch_to_the_extension_keeps_rules_and_events(make_server):
    pg = sql_edition.install(make_server().start())
    roles.run(pg, "ann", f"""{TABLE}; {call('track', 't', {'exclude': 'note'})}; INSERT INTO t VALUES (1);
                             SELECT outbox.emit('a', '{{}}', headers => '{{"h": 1}}'); ALTER TABLE t RENAME note TO hidden;
                             ALTER TABLE t ENABLE ALWAYS TRIGGER "!outbox_capture";
                             CREATE TABLE u (id int PRIMARY KEY); {call('track', 'u', {'entity': 't'})}; TRUNCATE u""")
    events = "SELECT event_id, event_type, payload, headers, created_at FROM outbox.event ORDER BY id"
    pending = pg.execute(events)
    assert pending[2][3] == {"outbox-partial": True}
    with pytest.raises(psycopg.errors.DuplicateSchema):
        pg.execute("CREATE EXTENSION outbox_relay")
    with pg.connect(user="ann") as writer:
        pg.psql("-c", blocks(section("how-to/managed.md", "## Switch to the extension"))[0][1])
        writer.execute("ALTER TABLE t ADD note text; INSERT INTO t VALUES (2)")
    assert pg.value("SELECT enabled FROM outbox.rules WHERE target = 't'::regclass") == "always"
    assert pg.execute(events)[:3] == pending and roles.data(pg)[3:] == [{"id": 2}]
    with pytest.raises(psycopg.errors.DuplicateObject, match="beside the extension"):
        pg.execute(SCRIPT)


def test_tracking_a_table_calls_no_more_functions_beside_many_other_tables(pg):
    def calls_to_track(table):
        with pg.connect() as session, session.transaction():
            session.execute(f"SET track_functions = 'all'; SET ROLE ann; CREATE TABLE {table} (id int PRIMARY KEY)")
            session.execute("SELECT outbox.track(%s)", (table,))
            return session.execute("SELECT sum(calls) FROM pg_stat_xact_user_functions").fetchone()[0]

    before = calls_to_track("early")
    roles.run(pg, "ann", "".join(f"CREATE TABLE u{n} (id int PRIMARY KEY); SELECT outbox.track('u{n}');" for n in range(12)))
    assert calls_to_track("late") < before + 5 * 12
