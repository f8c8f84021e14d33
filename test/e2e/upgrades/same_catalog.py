"""A fresh installation and an update from each release are made by different scripts, and must give the same catalog."""

from pathlib import Path

import psycopg
import pytest

from harness.catalogs import DUMPED_TABLES, differences
from harness.releases import LATEST, RELEASES, as_released, install_catalog, programs, update

ADMINISTRATION = """
    CREATE ROLE app;
    GRANT USAGE ON SCHEMA outbox TO app;
    GRANT EXECUTE ON FUNCTION outbox.emit, outbox.health TO app;
    GRANT SELECT (target) ON outbox.rules TO app;
    REVOKE EXECUTE ON FUNCTION outbox.metrics FROM pg_monitor;
    REVOKE SELECT ON outbox.slices FROM pg_monitor;
    CREATE VIEW lanes AS SELECT relay, lane, backlog FROM outbox.stats();
    CREATE VIEW tracked AS SELECT target, rule FROM outbox.rules;
"""


@pytest.fixture
def install(make_server):
    def start(version=None):
        pg = make_server(outbox_relay__databases="none").start()
        return install_catalog(pg, version) if version else pg.install()

    return start


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.core("1.0", LATEST)
def test_an_update_equals_a_fresh_installation_with_the_same_grants_revocations_and_views(install, release):
    fresh, updated = install(), install(release)
    for pg in (fresh, updated):
        pg.execute(ADMINISTRATION)
    update(updated)
    assert differences(fresh, updated) == []


@pytest.mark.parametrize("release", ["1.0", "1.2", LATEST])
def test_every_grant_is_still_dumped_after_an_update(install, release):
    def grants():
        return {line for line in pg.run_client("pg_dump", "--schema-only").splitlines() if line.endswith(" TO app;")}

    pg = install(release)
    pg.execute("CREATE ROLE app; GRANT EXECUTE ON FUNCTION outbox.capture TO PUBLIC")
    for kind in ("ROUTINES", "TABLES", "SEQUENCES"):
        pg.execute(f"GRANT ALL ON ALL {kind} IN SCHEMA outbox TO app")
    before = grants()
    update(pg)
    routines = {name for name, in pg.execute("SELECT proname FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace")}
    kept = {line for line in before if "(" not in line or line.split("outbox.")[1].split("(")[0] in routines}
    assert len(kept) > max(50, 3 * len(before - kept))
    assert grants() >= kept if release == LATEST else grants() == kept      # a role with every function gets the new ones


@pytest.mark.parametrize("release, extends", [("1.4", False), ("1.5", True)])
def test_the_purposes_of_a_role_cover_the_new_objects_also_in_a_dump(install, release, extends):
    pg = install(release)
    pg.execute("CREATE ROLE backup LOGIN; CREATE ROLE partial; CREATE ROLE admin LOGIN")
    pg.execute("GRANT USAGE ON SCHEMA outbox TO backup, admin")
    tables = ", ".join(table for table, _ in pg.execute(DUMPED_TABLES))
    pg.execute(f"""GRANT SELECT ON {tables} TO backup, partial; REVOKE SELECT ON outbox.webhook FROM partial;
                   GRANT SELECT ON ALL TABLES IN SCHEMA outbox TO admin;
                   GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outbox TO admin""")
    update(pg)
    dump = pg.run_client("pg_dump", "--schema-only")
    for name in "TABLE outbox.declared_queue", "TABLE outbox.capture_failure", "FUNCTION outbox.events_to_carry()":
        assert (f" ON {name} TO backup;" in dump) == extends
    assert pg.execute("""SELECT has_table_privilege('partial', 'outbox.declared_queue', 'SELECT'),
                                has_function_privilege('backup', 'outbox.pull_entries'::regproc, 'EXECUTE')""") == [(False, False)]
    if extends:
        pg.run_client("pg_dump", user="backup")
        with pg.connect(user="admin") as session:
            assert session.execute("SELECT outbox.export_config()").fetchall() == pg.execute("SELECT outbox.export_config()")


def test_default_privileges_give_public_none_on_the_new_objects(install):
    pg = install("1.0")
    pg.execute("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC")
    update(pg)
    assert pg.execute("""SELECT relname FROM pg_class
                          WHERE relnamespace = 'outbox'::regnamespace AND has_table_privilege('public', oid, 'SELECT')""") == []


def test_an_update_drops_no_view_that_uses_a_removed_function(install):
    pg = install(LATEST)
    pg.execute("CREATE VIEW stop AS SELECT outbox.retry('default')")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="(?s)view public.stop depends on .*upgrade --check"):
        update(pg)
    pg.execute("DROP VIEW stop")
    update(pg)


@pytest.mark.core
def test_every_setting_of_a_release_still_exists(make_server):
    settings = Path(__file__).with_name("settings.txt").read_text(encoding="ascii").split()
    assert len(settings) > 20
    assert make_server().start().execute("SELECT name FROM unnest(%s::text[]) AS name WHERE current_setting(name, true) IS NULL",
                                         (settings,)) == []


def test_the_objects_of_an_update_also_serve_an_installer_that_is_no_longer_a_superuser(make_server):
    pg = make_server(outbox_relay__databases="none").start()
    pg.execute("CREATE ROLE installer SUPERUSER LOGIN")
    install_catalog(pg, "1.3", owner="installer").execute("ALTER ROLE installer NOSUPERUSER")
    update(pg)
    pg.execute("CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t'); DROP TABLE t")
    assert pg.execute("TABLE outbox.webhooks") == []


def test_an_update_replaces_the_released_comment_of_the_extension_and_keeps_any_other(install):
    def comment(pg):
        return pg.value("SELECT obj_description(oid, 'pg_extension') FROM pg_extension WHERE extname = 'outbox_relay'")

    def comment_after_update(before):
        pg = install("1.2")
        pg.execute(f"COMMENT ON EXTENSION outbox_relay IS '{before}'")
        update(pg)
        return comment(pg)

    assert comment_after_update("transactional outbox: captures row changes and relays them to RabbitMQ") == comment(install())
    assert comment_after_update("Ask the platform team") == "Ask the platform team"


CONFIGURATION = {
    "1.0": """CREATE TABLE t (id int PRIMARY KEY); SELECT outbox.track('t'), outbox.create_relay('second', '{"lanes": 2}');
              SELECT outbox.archive_to('{"command": "cat"}');
              INSERT INTO outbox.parked (relay_id, id, xid, event_id, event_type, payload, initiator_type, created_at,
                                         routing_key, state, reason, since)
              VALUES (2, 1, '1', gen_random_uuid(), 'a.b', '{}', 'USER', now(), 'a.b', 'dead', 'refused', now());""",
    "1.1": """CREATE FUNCTION handle(jsonb) RETURNS void LANGUAGE sql AS '';
              SELECT outbox.create_inbox('in', '{"queue": "q", "handler": "handle"}'), outbox.register_schema('a.b', '{}'),
                     outbox.create_webhook('hook', 'https://example.com');
              INSERT INTO outbox.webhook_delivery (webhook_id, id, key_hash, message_id, attempts, dead, event_type,
                                                   content_type, body)
              SELECT webhook_id, 1, 0, gen_random_uuid(), 1, true, 'a.b', 'application/json', '{}' FROM outbox.webhook;""",
    "1.2": "INSERT INTO outbox.pull_dead VALUES (gen_random_uuid(), 9, 'source', '{}', 'no type', now());",
    "1.3": """INSERT INTO outbox.webhook_deferred (webhook_id, page, lowest_id, ids)
              SELECT webhook_id, 0, 2, '{2, 3}' FROM outbox.webhook;""",
    "1.4": """INSERT INTO outbox.scheduled_event (key, deliver_at, number, first_scheduled_at, scheduled_by, log_id, event_id,
                                                  event_type, payload, initiator_type)
              SELECT 'due', '2100-01-01', 1, now(), 'app', log_id, gen_random_uuid(), 'a.b', '{}', 'USER' FROM outbox.installation;
              CREATE TABLE lost (id int PRIMARY KEY);
              INSERT INTO outbox.lost_trigger (target, trigger_name, rule) VALUES ('lost', 'outbox_capture', '{}');""",
    "1.5": "CREATE TABLE dropped (id int PRIMARY KEY); SELECT outbox.track('dropped'); DROP TABLE dropped;",
    "1.6": "INSERT INTO outbox.declared_queue (relay_id, queue, watched) VALUES (2, 'q', 'expiry');",
}


@pytest.mark.parametrize("release, is_real",
                         [(LATEST, False), *(pytest.param(each, True, marks=pytest.mark.long) for each in RELEASES)])
def test_a_dump_of_a_release_restores_into_a_fresh_installation(make_server, release, is_real):
    old = make_server(outbox_relay__databases="none")
    current, content = old.bin, ADMINISTRATION + "".join(sql for version, sql in CONFIGURATION.items() if version <= release)
    content += "GRANT EXECUTE ON ALL ROUTINES IN SCHEMA outbox TO app;"     # also on those that have been removed since
    if is_real:
        old.bin = programs(release)
        old.start().install().execute(content)
    else:
        with as_released(install_catalog(old.start(), release)) as session:
            session.execute(content)
    file = old.directory / "dump.sql"
    old.run_client("pg_dump", "--file", str(file))
    new = make_server(outbox_relay__databases="none").start()
    new.psql("-c", "CREATE ROLE app", "-f", str(file))

    rows = 0
    for table, _ in old.execute(DUMPED_TABLES):
        if table != "outbox.relay_id":      # a sequence
            before = [row for row, in old.execute(f"SELECT to_jsonb(t) FROM {table} AS t ORDER BY t::text")]
            after = [row for row, in new.execute(f"SELECT to_jsonb(t) FROM {table} AS t ORDER BY t::text")]
            assert len(after) == len(before) and all(b.items() <= a.items() for b, a in zip(before, after)), table
            rows += len(before)
    assert rows >= 3 and new.value("SELECT has_function_privilege('app', 'outbox.track'::regproc, 'EXECUTE')")
    assert new.value("SELECT target::text FROM tracked") == "t"
    old.bin = current
    update(old.restart())
    for pg in (new, old):       # only the update extends that grant, and a dump brings the extension's comment along
        pg.execute("""UPDATE outbox.installation SET restored = false; GRANT EXECUTE ON ALL ROUTINES IN SCHEMA outbox TO app;
                      COMMENT ON EXTENSION outbox_relay IS NULL""")
    assert differences(new, old) == []
