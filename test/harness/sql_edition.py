"""The SQL edition, installed by the ordinary role `ann`, and pulled as the manual says."""

import json
import subprocess
import sys

import psycopg.sql

from harness import build, processes, releases, roles
from harness.pages import blocks, section

FOLDER = "python/src/outbox_relay/sql_edition"
SCRIPT = "".join(part.read_text(encoding="utf-8") for part in sorted(build.SOURCE.glob(f"{FOLDER}/*.sql")))
# A pull waits until its server has one.
DESTINATION = """CREATE FUNCTION ignore_event(event jsonb) RETURNS void LANGUAGE sql AS '';
                 SELECT outbox.create_relay('ignoring', '{"handler": "ignore_event"}')"""
FILE_VARIABLES = {"CRM_SECRET": "whsec_" + 32 * "A", "RELAY_PASSWORD": "hunter2"}
# What a puller does at the source.
CLAIM_LEASE = """SELECT answer FROM outbox.claim_lease('another', NULL, '{}')"""
KEEP_EVENTS = """
    WITH moved AS (DELETE FROM outbox.sql_edition_event RETURNING *)
    INSERT INTO outbox.sql_edition_kept
    SELECT (SELECT outbox.clock_number()) + row_number() OVER (ORDER BY id), now(), * FROM moved"""


def released_script(version):
    names = [name for name in releases.file_of(version, FOLDER).split() if name.endswith(".sql")]
    return "".join(releases.file_of(version, f"{FOLDER}/{name}") for name in names)


def stock_server(make_server):
    return make_server(shared_preload_libraries="").start()


def install(pg):
    """`ann` owns the database. `bob` has no privileges, except to create objects in the schema `public`."""
    pg.execute("""CREATE ROLE ann LOGIN CREATEDB; CREATE ROLE bob LOGIN; ALTER DATABASE postgres OWNER TO ann;
                  GRANT CREATE ON SCHEMA public TO bob""")
    roles.run(pg, "ann", SCRIPT)
    return pg


def add_puller(source, dbname="postgres"):
    source.execute(blocks(section("how-to/managed.md", "## Start the second server"))[0][1].replace("…", "hunter2"), dbname=dbname)


def pull(second, source, dbname="postgres"):
    add_puller(source, dbname)
    for heading in "## Connect the second server", "## Pull the events":
        for _, sql in blocks(section("how-to/managed.md", heading)):
            sql = sql.replace("'db.example.com', sslmode 'verify-full'", f"'127.0.0.1', port '{source.port}', sslmode 'disable'")
            second.execute(sql.replace("dbname 'app'", f"dbname '{dbname}'"))


def file_of_manual(port, url):
    """The configuration of a second server with the webhook "crm", which needs FILE_VARIABLES."""
    text = blocks(section("how-to/managed.md", "## Start the second server"))[1][1]
    return text.replace("https://crm.example.com", url).replace("db.example.com/app", f"127.0.0.1:{port}/postgres").replace(
        "sslmode=verify-full", "sslmode=disable")


def start_from_file(pg, file):
    """Starts a server as the container does with OUTBOX_RELAY_CONFIG."""
    command = pg.directory / "outbox-relay"
    command.write_text(f'#!/bin/sh\nPYTHONPATH={build.SOURCE}/python/src exec {sys.executable} -m outbox_relay.cli "$@"')
    command.chmod(0o755)
    variables = {**FILE_VARIABLES, **pg.start().client_variables(user="postgres"), "PATH": f"{pg.directory}:{pg.bin}:/usr/bin:/bin"}
    subprocess.run([build.SOURCE / "container/bin/outbox-relay-configure", file, pg.data], check=True,
                   env=processes.environment(**variables))
    (pg.data / "outbox_relay.applied").chmod(0o644)     # for a base backup, because the tests may run as root
    return pg


def pull_entry(port, **options):
    """For the section "pulls" of a configuration."""
    return {"connection": {"host": "127.0.0.1", "port": str(port), "dbname": "postgres", "user": "relay"}, "password": "hunter2",
            **options}


def expire_lease(source):
    """Spares a test the 20 seconds after which the source gives up on a lost server."""
    source.execute("UPDATE outbox.sql_edition_lease SET beat_at = NULL")


def apply_config(pg, **sections):
    return pg.execute("SELECT section, name, action FROM outbox.apply_config(%s)", (json.dumps(sections),))


def restore(pg, user="ann"):
    """A session in a copy of the database's schema."""
    dump = pg.directory / "dump.sql"
    pg.run_client("pg_dump", "--schema-only", "--no-comments", "--no-acl", "-f", dump, user=user)
    pg.psql("-c", "CREATE DATABASE restored", user="ann")
    pg.psql("-f", dump, dbname="restored", user=user)
    return pg.connect("restored", user)


def call(function, table, rule):
    return f"SELECT outbox.{function}({psycopg.sql.quote(table)}, {psycopg.sql.quote(json.dumps(rule))})"


def take(session, field="payload -> 'data'"):
    """Removes the pending events, and returns one field of each."""
    rows = session.execute(f"WITH taken AS (DELETE FROM outbox.event RETURNING *) SELECT {field} FROM taken ORDER BY id")
    return [value for value, in rows]


def warnings_of(session):
    """A list that receives the session's further warnings."""
    found = []
    session.add_notice_handler(lambda notice: notice.severity == "WARNING" and found.append(notice.message_primary))
    return found


def lacking(source, destination):
    """The kept events that the source would give this destination of a replacement, as their state and payload."""
    return source.execute("""
        SELECT coalesce(state, 'pending'), payload FROM outbox.sql_edition_kept AS k
          LEFT JOIN outbox.sql_edition_owed AS o ON (o.event_id, o.destination) = (k.event_id, %(name)s)
         WHERE state IS NOT NULL OR pull_order > coalesce((
                   SELECT floor FROM outbox.sql_edition_floor
                    WHERE destination IN (%(name)s, '') ORDER BY destination DESC LIMIT 1), 0)
         ORDER BY pull_order""", {"name": destination})
