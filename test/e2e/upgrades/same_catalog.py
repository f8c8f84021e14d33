"""A fresh installation and an update from each release are made by different scripts, and must give the same catalog."""

import re
from pathlib import Path

import pytest

from harness import build
from harness.releases import CURRENT, LATEST, RELEASES, update

# What differs between any two databases: OIDs, transaction IDs, the sequence's value, the key of psql's restricted mode,
# and a column's default for the rows that are older than the column.
INCIDENTAL = re.compile(r"^(--.*|\\(un)?restrict .*|SELECT pg_catalog\.setval.*"
                        r"|SELECT pg_catalog\.binary_upgrade_(set_next|set_missing|create_empty).*"
                        r"|UPDATE pg_catalog\.pg_class\nSET relfrozenxid.*\n.*|)\n", re.MULTILINE)
DUMPED_TABLES = """SELECT target::regclass::text, condition
                     FROM pg_extension, unnest(extconfig, extcondition) AS dumped (target, condition) ORDER BY 1"""
INITIAL_ROWS = """SELECT slice::text, writing FROM outbox.slice
                  UNION ALL SELECT 'installation', restored FROM outbox.installation ORDER BY 1"""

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


def catalog(pg):
    """For pg_upgrade, pg_dump describes the members of an extension too, with their privileges and comments."""
    statements = INCIDENTAL.sub("", pg.run_client("pg_dump", "--binary-upgrade", "--schema-only")).split(";\n")
    return {*statements, *pg.execute(DUMPED_TABLES), *pg.execute(INITIAL_ROWS)}


@pytest.fixture
def install(make_server):
    def start(version=None):
        pg = make_server(outbox_relay__databases="none").start()
        pg.execute("CREATE EXTENSION outbox_relay" + (f" VERSION '{version}'" if version else ""))
        return pg

    return start


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.core(LATEST)
def test_an_update_equals_a_fresh_installation_with_the_same_grants_revocations_and_views(install, release):
    fresh, updated = install(), install(release)
    for pg in (fresh, updated):
        pg.execute(ADMINISTRATION)
    update(updated)
    expected = catalog(fresh)
    assert sum("CREATE FUNCTION outbox." in entry for entry in expected) > 100
    assert sorted(map(str, catalog(updated) ^ expected)) == []


@pytest.mark.parametrize("release", RELEASES)
def test_every_grant_is_still_dumped_after_an_update(install, release):
    def grants():
        return {line for line in pg.run_client("pg_dump", "--schema-only").splitlines() if line.endswith(" TO app;")}

    pg = install(release)
    pg.execute("CREATE ROLE app; GRANT EXECUTE ON FUNCTION outbox.capture TO PUBLIC")
    for kind in ("ROUTINES", "TABLES", "SEQUENCES"):
        pg.execute(f"GRANT ALL ON ALL {kind} IN SCHEMA outbox TO app")
    before = grants()
    update(pg)
    assert len(before) > 50 and grants() == before


@pytest.mark.core
def test_an_update_revokes_its_new_objects_from_public_and_no_others(make_server, pg_config):
    scripts = Path(build.ask(pg_config, "sharedir"), "extension")
    revocation = (build.SOURCE / "sql/updates/next/after/10_privileges.sql").read_text(encoding="utf-8")
    helpers = """CREATE FUNCTION outbox.helper(int) RETURNS int RETURN 1; CREATE PROCEDURE outbox.helper() BEGIN ATOMIC END;
                 CREATE TABLE outbox.helpers (id serial); CREATE VIEW outbox.helper_view AS SELECT;"""
    text = (scripts / f"outbox_relay--{LATEST}--{CURRENT}.sql").read_text(encoding="utf-8")
    script = scripts / f"outbox_relay--{LATEST}--helpers.sql"
    script.write_text(text.replace(revocation, helpers + revocation), encoding="utf-8")
    pg = make_server(outbox_relay__databases="none").start()
    try:        # with the scripts of all releases in the same transaction
        pg.execute("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC; CREATE EXTENSION outbox_relay VERSION 'helpers'")
    finally:
        script.unlink()
    assert pg.execute("""SELECT has_function_privilege('public', 'outbox.helper(int)', 'EXECUTE'),
                                has_function_privilege('public', 'outbox.helper()', 'EXECUTE'),
                                has_table_privilege('public', 'outbox.helpers', 'SELECT'),
                                has_table_privilege('public', 'outbox.helper_view', 'SELECT'),
                                has_function_privilege('public', 'outbox.ack_events(text, uuid[], uuid, text)', 'EXECUTE')
                      """) == [(False, False, False, False, True)]


def test_the_objects_of_an_update_also_serve_an_installer_that_is_no_longer_a_superuser(make_server):
    pg = make_server(outbox_relay__databases="none").start()
    pg.execute("CREATE ROLE installer SUPERUSER; SET ROLE installer; CREATE EXTENSION outbox_relay VERSION '1.3'; RESET ROLE;"
               " ALTER ROLE installer NOSUPERUSER")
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
}


@pytest.mark.parametrize("release", RELEASES)
def test_a_dump_of_a_release_restores_into_a_fresh_installation(install, make_server, release):
    old = install(release)
    old.execute(ADMINISTRATION + "".join(sql for version, sql in CONFIGURATION.items() if version <= release))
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
    assert rows >= 3
    assert new.value("SELECT target::text FROM tracked") == "t"
    update(old)
    new.execute("UPDATE outbox.installation SET restored = false")
    assert sorted(map(str, catalog(new) ^ catalog(old))) == []
