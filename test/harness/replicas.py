"""A source that publishes its tables, and a logical replica that captures their changes."""

import re
import textwrap

import psycopg

from harness.pages import run_sql, section
from harness.waiting import wait_until

SOURCE = {"wal_level": "logical", "logical_decoding_work_mem": "64kB"}      # streams even a small transaction
REPLICA = {"wal_retrieve_retry_interval": "100ms"}
FIELDS = "event_type, entity_id, payload::text, workspace_id, project_id, initiator_id, schema_version"


def steps(heading):
    """The code blocks in a section of the guide."""
    found = re.findall(r"^( *)```(?:sql|sh)\n(.*?)^\1```$", section("how-to/logical-replica.md", heading), re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(code) for _, code in found]


def run_step(source, replica, sql):
    run_sql(replica, sql.replace("db.example.com sslmode=verify-full sslrootcert=/etc/db-ca.pem dbname=app",
                                 f"127.0.0.1 port={source.port} dbname=postgres"))


def subscribe(source, replica, options="streaming = on", via_root=True):
    """Publishes the tables of the schema `public` to an ordinary role, and waits for their copy."""
    tables = source.value("SELECT string_agg(oid::regclass::text, ', ') FROM pg_class"
                          " WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition")
    source.execute(f"""CREATE ROLE relay LOGIN REPLICATION; GRANT SELECT ON ALL TABLES IN SCHEMA public TO relay;
                       CREATE PUBLICATION outbox FOR TABLE {tables} WITH (publish_via_partition_root = {via_root})""")
    replica.execute(f"CREATE SUBSCRIPTION app CONNECTION '{source.dsn(user='relay')}' PUBLICATION outbox WITH ({options})")
    start_capture(source, replica)


def start_capture(source, replica):
    def start():
        source.execute("SELECT pg_logical_emit_message(true, 'test', '')")      # wakes the apply worker
        try:
            return replica.execute("SELECT outbox.capture_replicated()")
        except psycopg.errors.ObjectNotInPrerequisiteState:
            return None

    wait_until(start, 60, "the initial copy has finished")


def catch_up(source, timeout=60):
    now = source.value("SELECT pg_current_wal_flush_lsn()")
    applied = "SELECT bool_and(write_lsn >= %s) FROM pg_stat_replication WHERE application_name = 'app'"
    wait_until(lambda: source.value(applied, (now,)), timeout, "the replica has applied everything")


def events(pg):
    """In their order, for each ordering key."""
    keys = {}
    for row in pg.execute(f"SELECT entity_type, coalesce(ordering_key, entity_id), {FIELDS} FROM outbox.event ORDER BY id"):
        keys.setdefault(row[:2], []).append(row[2:])
    return keys


def wait_problem(replica, problem, cause="", max_delay="5 minutes"):
    """Returns its severity and detail."""
    return wait_until(lambda: replica.execute("SELECT severity, detail FROM outbox.problems(%s) WHERE problem = %s AND detail ~ %s",
                                              (max_delay, problem, cause)), 30, f"health says {problem}: {cause}")[0]


def wait_healthy(replica):
    wait_until(lambda: replica.value("SELECT status FROM outbox.health()") == "ok", 30, "health is ok")
