"""Ordinary roles with the documented grants, for the tests of privileges."""

import json
from collections import namedtuple

from harness import jobs

Notice = namedtuple("Notice", "severity message hint")

# `ann` and `bob` own a schema each. The relay `sink` accepts every event.
SETUP = """
    CREATE ROLE users;
    CREATE ROLE ann LOGIN IN ROLE users;
    CREATE ROLE bob LOGIN IN ROLE users;
    CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
    CREATE SCHEMA ann AUTHORIZATION ann;
    CREATE SCHEMA bob AUTHORIZATION bob;
    GRANT USAGE ON SCHEMA outbox, ann, bob TO users;
    GRANT EXECUTE ON FUNCTION outbox.track, outbox.alter_rule, outbox.untrack, outbox.track_schema, outbox.preview,
        outbox.reconcile, outbox.backfill, outbox.adopt, outbox.create_inbox, outbox.alter_inbox TO users;
    CREATE FUNCTION public.ignore(jsonb) RETURNS void LANGUAGE sql AS '';
    SELECT outbox.create_relay('sink', '{"handler": "public.ignore"}');
"""


def install(pg):
    pg.execute(SETUP)
    return pg


def with_operator(pg):
    """Creates the role `oncall` with single grants, which let it repair delivery but not read the log."""
    pg.execute("""
        CREATE ROLE oncall LOGIN IN ROLE pg_monitor;
        GRANT SELECT ON outbox.dead_letters, outbox.retries TO oncall;
        GRANT EXECUTE ON FUNCTION outbox.resend, outbox.discard_dead, outbox.trace_event, outbox.trace_entity, outbox.trace_row,
            outbox.pause_destination, outbox.resume_destination, outbox.retry_now, outbox.skip_event, outbox.ping_webhook
            TO oncall""")
    return pg


def run(pg, role, sql, parameters=None):
    """Returns the rows of the first statement, if it has any."""
    with pg.connect(user=role) as session:
        cursor = session.execute(sql, parameters)
        return cursor.fetchall() if cursor.description else None


def notices(pg, role, sql, parameters=None):
    """Returns what the server says to the client, of any severity."""
    found = []
    with pg.connect(user=role) as session:
        session.add_notice_handler(lambda said: found.append(Notice(said.severity, said.message_primary, said.message_hint)))
        session.execute(sql, parameters)
    return found


def warnings(pg, role, sql, parameters=None):
    return [notice.message for notice in notices(pg, role, sql, parameters) if notice.severity == "WARNING"]


def track(pg, role, table, **rule):
    run(pg, role, "SELECT outbox.track(%s, %s)", (table, json.dumps(rule)))


def start_backfill(pg, role, table, **options):
    return run(pg, role, "SELECT outbox.backfill(%s, %s)", (table, json.dumps({"relay": "sink"} | options)))[0][0]


def backfill(pg, role, table, **options):
    """Returns the data of the job's events."""
    job = start_backfill(pg, role, table, **options)
    jobs.wait(pg, job, timeout=30)
    return data(pg, f"headers ->> 'outbox-backfill' = '{job}'")


def data(pg, condition="true"):
    return [row for row, in pg.execute(f"SELECT payload -> 'data' FROM outbox.event WHERE {condition} ORDER BY id")]
