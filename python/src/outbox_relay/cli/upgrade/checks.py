"""What the user of a database must do for a newer release. To add a check, add an entry to CHECKS.

The checks run on the catalog of any release, under its own library or under a newer one that refuses our functions. A query
may therefore read only PostgreSQL's catalogs and our tables, and never call our functions or read our views.
"""

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from outbox_relay.admin.session import Connection, Row, version_number
from outbox_relay.cli.database import Server, limited_lock_waits, query, transaction
from outbox_relay.cli.exits import Failure
from outbox_relay.cli.upgrade import rules


@dataclass(frozen=True)
class Check:
    """The query returns a row for each item, with three columns: the object, advice, and a statement that keeps the item.

    The statement runs after the update. It is null if SQL cannot help, and otherwise quotes each name with format().
    The query can use the tables of SHARED, and writes % as %%.
    """

    release: str        # it concerns the databases that are older
    name: str
    explanation: str
    query: str


# Each removed routine, with its replacement and the arguments of that.
REMOVED = {
    "pause": ("pause_destination", "'relay', name, reason"),
    "pause_inbox": ("pause_destination", "'inbox', name, reason"),
    "pause_webhook": ("pause_destination", "'webhook', name, reason"),
    "resume": ("resume_destination", "'relay', name"),
    "resume_inbox": ("resume_destination", "'inbox', name"),
    "resume_webhook": ("resume_destination", "'webhook', name"),
    "retry": ("retry_now", "'relay', name"),
    "skip": ("skip_event", "'relay', name, event_id, reason"),
    "drain": ("drain_destination", "'relay', name, timeout"),
    "redrive": ("resend", "'relay', name, event_id"),
    "redrive_inbox": ("resend", "'inbox', name, event_id"),
    "redrive_webhook": ("resend", "'webhook', name"),
    "discard": ("discard_dead", "'relay', name, event_id, reason, older_than"),
    "discard_inbox": ("discard_dead", "'inbox', name, event_id"),
    "discard_webhook": ("discard_dead", "'webhook', name"),
    "ack": ("ack_events", "relay, event_ids"),
    "nack": ("ack_events", "relay, event_ids, failed, error"),
}

# The extension's own objects.
MEMBERS = """
    SELECT classid, objid FROM pg_depend JOIN pg_extension AS e ON e.oid = refobjid
     WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e' AND extname = 'outbox_relay'"""
REMOVED_ROUTINES = """
    SELECT p.oid, proname, proowner, proacl, value ->> 0 AS replacement,
           format('replace outbox.%%s() with outbox.%%s(%%s)', proname, value ->> 0, value ->> 1) AS advice
      FROM jsonb_each(%(removed)s::jsonb) JOIN pg_proc AS p ON proname = key
     WHERE ('pg_proc'::regclass, p.oid) IN (TABLE members)"""
# Code that PostgreSQL stores as text, and so records no dependencies for. `path` is null if it has no search_path of its own.
SOURCES = """
    SELECT 'routine' AS kind, pg_describe_object(p.tableoid, p.oid, 0) AS object, prosrc AS code,
           (SELECT setting FROM unnest(proconfig) AS setting WHERE starts_with(setting, 'search_path=')) AS path
      FROM pg_proc AS p JOIN pg_language AS l ON l.oid = prolang
     WHERE lanname NOT IN ('c', 'internal') AND (p.tableoid, p.oid) NOT IN (TABLE members)
    UNION ALL
    SELECT 'job', concat('job ', jobid, ' "' || jobname || '"'), command, NULL
      FROM jsonb_to_recordset(%(jobs)s::jsonb) AS job (jobid bigint, jobname text, command text)"""
# The search paths that a session can start with.
DEFAULT_PATHS = """
    SELECT reset_val AS path FROM pg_settings WHERE name = 'search_path'
    UNION ALL
    SELECT setting FROM pg_db_role_setting LEFT JOIN pg_database AS d ON d.oid = setdatabase, unnest(setconfig) AS setting
     WHERE (setdatabase = 0 OR datname = current_database()) AND starts_with(setting, 'search_path=')"""
# A name without a schema is ours if a search_path that can apply has our schema. A client may also set its path itself,
# which leaves no trace, so without a path of the code's own, the name is ours too if nothing else has it.
CALLS = rf"""
    SELECT DISTINCT kind, object, advice
      FROM sources,
           regexp_matches(regexp_replace(code, '^\s*--.*$', '', 'gn'),
                          '(?:(\w+)"?\s*\.\s*)?"?\m({"|".join(REMOVED)})"?\s*\(', 'gi') AS call,
           removed AS r
     WHERE proname = lower(call[2])
       AND CASE WHEN call[1] IS NOT NULL THEN lower(call[1]) = 'outbox'
                WHEN code ~* 'search_path[^;]*\moutbox\M' THEN true
                WHEN path IS NOT NULL THEN path ~* '\moutbox\M'
                ELSE EXISTS (SELECT FROM default_paths AS d WHERE d.path ~* '\moutbox\M')
                     OR NOT EXISTS (SELECT FROM pg_proc AS other WHERE other.proname = r.proname AND other.oid <> r.oid
                                    UNION ALL SELECT FROM pg_class WHERE relname = r.proname) END"""
# The oldest releases lack these tables, so their rows come as a parameter.
DESTINATIONS = "SELECT * FROM jsonb_to_recordset(%(destinations)s::jsonb) AS d (kind text, name text, options jsonb)"
SHARED = {"members": MEMBERS, "removed": REMOVED_ROUTINES, "sources": SOURCES, "default_paths": DEFAULT_PATHS, "calls": CALLS,
          "rules": rules.RULES, "secrets": rules.SECRETS, "destinations": DESTINATIONS}

# A view depends on a function through its rule, which users do not know by name.
DEPENDENTS = """
    SELECT DISTINCT pg_describe_object(class, id, 0), advice, NULL
      FROM removed JOIN pg_depend AS d ON (refclassid, refobjid, deptype) = ('pg_proc'::regclass, removed.oid, 'n')
      LEFT JOIN pg_rewrite AS w ON (w.tableoid, w.oid, rulename) = (d.classid, d.objid, '_RETURN')
     CROSS JOIN LATERAL (SELECT CASE WHEN ev_class IS NULL THEN d.classid ELSE 'pg_class'::regclass END,
                                coalesce(ev_class, d.objid)) AS dependent (class, id)
     WHERE (class, id) NOT IN (TABLE members)"""
# `fresh` has the grants of a new installation. They also tell who gets a replacement that an old catalog does not have yet.
GRANTS = """
    WITH fresh (name, role) AS (VALUES ('drain', 'pg_monitor'::regrole::oid), ('ack', 0), ('nack', 0))
    SELECT DISTINCT format('EXECUTE on outbox.%%s() for %%s', r.proname, who),
           format(CASE WHEN has_it THEN 'it may already call outbox.%%s()' ELSE 'grant outbox.%%s() instead' END, replacement),
           CASE WHEN NOT has_it THEN format('GRANT EXECUTE ON ROUTINE outbox.%%I TO %%s%%s', replacement, who, grant_option) END
      FROM removed AS r CROSS JOIN aclexplode(coalesce(r.proacl, acldefault('f', r.proowner)))
      LEFT JOIN pg_roles AS g ON g.oid = grantee
      LEFT JOIN fresh ON name = r.proname
      LEFT JOIN pg_proc AS new ON new.proname = replacement AND (new.tableoid, new.oid) IN (TABLE members)
     CROSS JOIN LATERAL (SELECT coalesce(quote_ident(rolname), 'PUBLIC') AS who,
                                CASE WHEN is_grantable THEN ' WITH GRANT OPTION' ELSE '' END AS grant_option) AS words
     CROSS JOIN LATERAL (SELECT coalesce(has_function_privilege(coalesce(rolname, 'public'), new.oid, 'EXECUTE' || grant_option),
                                         NOT is_grantable AND (role = 0 OR pg_has_role(g.oid, role, 'USAGE')),
                                         false) AS has_it) AS privilege
     WHERE grantee <> r.proowner AND (grantee IS DISTINCT FROM role OR is_grantable)"""
CREDENTIALS = """
    SELECT source, 'it needs two lines, RABBITMQ_USER and RABBITMQ_PASSWORD, JSON with "user" and "password", '
                   || 'or for SQS the JSON of credential_process', NULL
      FROM (SELECT name FROM pg_settings WHERE name ~ '^outbox_relay.credentials_' AND setting <> ''
            UNION
            SELECT format('%%s of server "%%s"', option_name, srvname)
              FROM pg_user_mapping JOIN pg_foreign_server AS s ON s.oid = umserver, pg_options_to_table(umoptions)
             WHERE option_name ~ '^credentials_'
               AND ('pg_foreign_data_wrapper'::regclass, srvfdw) IN (TABLE members)) AS s (source)"""
ALTER = "format('SELECT outbox.alter_%%s(%%L, %%L) IS NOT NULL', kind, name, {})"
TENANTS = f"""
    SELECT format('webhook "%%s"', name), 'it waits at its first event with a tenant',
           {ALTER.format("jsonb_build_object('critical', true)")}
      FROM destinations
     WHERE kind = 'webhook' AND coalesce(options ->> 'workspace_id', options ->> 'project_id') IS NULL
       AND (options ->> 'critical')::boolean IS NOT TRUE
       AND (EXISTS (SELECT FROM rules WHERE jsonb_strip_nulls(rule) ?| '{{workspace_id, project_id}}')
            OR EXISTS (SELECT FROM destinations WHERE options ?| '{{workspace_id, project_id}}')
            OR EXISTS (SELECT FROM outbox.event WHERE workspace_id IS NOT NULL OR project_id IS NOT NULL))"""
ROLES = f"""
    SELECT format('%%s "%%s"', kind, name), format('%%s runs as "%%s", but "%%s" owns it', function, runner.rolname, owner.rolname),
           {ALTER.format("jsonb_build_object('role', runner.rolname)")}
      FROM destinations CROSS JOIN coalesce(options ->> 'handler', options ->> 'transform') AS function
      JOIN pg_roles AS runner ON runner.rolname = options ->> 'role' AND runner.rolsuper
      JOIN pg_proc ON format('%%s.%%I', pronamespace::regnamespace, proname) = function
                      AND oidvectortypes(proargtypes) = CASE WHEN options ? 'handler' THEN 'jsonb' ELSE 'jsonb, text' END
      JOIN pg_roles AS owner ON owner.oid = proowner AND NOT owner.rolsuper"""
# Only the lane of another database shows from here that it may use the exchange.
EXCHANGE = """
    SELECT 'relay "default"', format('it waits if database "%%s" publishes to the exchange "outbox"', min(datname)),
           $$SELECT outbox.alter_relay('default', '{"exchange": "outbox"}') IS NOT NULL$$
      FROM pg_stat_activity
     WHERE backend_type = 'outbox_relay lane' AND datname <> current_database()
       AND EXISTS (SELECT FROM pg_settings WHERE name = 'outbox_relay.amqp_url' AND setting <> '')
       AND NOT EXISTS (SELECT FROM outbox.dropped_default)
       AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default' AND (
               options ?| '{exchange, task, server, handler, consumer}' OR relay_id IN (SELECT relay_id FROM outbox.progress)))
    HAVING count(*) > 0"""
QUEUES = """
    SELECT format('queue "%%s" of relay "%%s"', queue, name),
           CASE watched WHEN 'expiry' THEN 'it deletes messages after an hour'
                        ELSE 'it or its dead-letter queue may have a TTL' END, NULL
      FROM jsonb_to_recordset(%(queues)s::jsonb) AS q (name text, queue text, watched text) WHERE watched <> 'nothing'"""
# pg_settings does not show whether a unit was given, so this reads the files and the server's command line.
UNITS = r"""
    SELECT DISTINCT format('outbox_relay.%%s = %%s', name, number), format('it has meant %%L', number || unit), NULL
      FROM (SELECT name, setting FROM pg_file_settings WHERE applied
            UNION ALL
            SELECT found[1], found[2]
              FROM regexp_matches(pg_read_file('postmaster.opts'), '(outbox_relay\.\w+)=([^"]*)', 'gi') AS found
           ) AS given (setting, text)
      JOIN (VALUES ('max_retained', 'kB'), ('dead_retention', 's')) AS limits (name, unit)
        ON lower(setting) = 'outbox_relay.' || name
     CROSS JOIN btrim(text) AS number
     WHERE number ~ '[1-9][0.]*$'"""
ROUTING_KEYS = """
    SELECT format('relay "%%s"', name), 'it sends each event type to its own topic or stream', NULL
      FROM outbox.relay JOIN pg_foreign_server ON srvname = options ->> 'server', pg_options_to_table(srvoptions)
     WHERE option_name = 'protocol' AND option_value ~* 'kafka|redis' AND NOT options ? 'routing_key'"""
RESTING = """
    SELECT format('webhook "%%s"', name), format('it is %%s, with a backlog of %%s', state, backlog), NULL
      FROM jsonb_to_recordset(%(resting)s::jsonb) AS w (name text, state text, backlog bigint)"""
BATCHES = """
    SELECT format('webhook "%%s"', name), 'a response that reports "errors" fails its batch', NULL
      FROM destinations
     WHERE kind = 'webhook' AND lower(btrim(options ->> 'body')) IN ('batch', 'ndjson')
       AND coalesce(options ->> 'error_member', options ->> 'items_member') IS NULL"""
LIMITS = """
    SELECT format('%%s "%%s"', kind, name), format('its max_attempts is %%s', options ->> 'max_attempts'), NULL
      FROM destinations WHERE options ->> 'max_attempts' IS NOT NULL
    UNION ALL
    SELECT name, format('it is %%s', setting), NULL FROM pg_settings WHERE name = 'outbox_relay.max_attempts' AND setting <> '20'"""
LINGER = """
    SELECT format('relay "%%s"', name), format('its linger is %%s', options ->> 'linger'),
           format('SELECT outbox.alter_relay(%%L, ''{"linger": null}'')', name)
      FROM outbox.relay WHERE options ->> 'linger' ~ '[1-9]' AND lower(btrim(options ->> 'body')) IS DISTINCT FROM 'batch'"""

# These concern the SQL edition too.
OF_RULES = (
    Check("2.0", "secret columns",
          "2.0 hides the columns that may hold a secret. Each alter_rule() below keeps publishing those of a table, so remove "
          'the real secrets from its "include" first. For a manual trigger, add "include" to its rule after the update.',
          rules.HIDDEN_COLUMNS),
    Check("2.0", "secret keys",
          'The key of these tables looks like a secret, and the update cannot hide it. Give the rule another "entity_id", or '
          "untrack the table. If it is no secret, name it in the migration that tracks the table.", rules.SECRET_KEYS),
    Check("2.0", "initiator settings",
          "2.0 takes no JSON object for an initiator, and refuses a new rule with an entry that names no setting. To take one "
          'member of a JSON setting, write "request.jwt.claims->>sub".', rules.SETTINGS),
    Check("2.0", "tenant moves",
          "2.0 makes an event whenever a row changes its tenant, so that the former tenant learns that the row is gone. If such "
          'a column is no tenant, set "workspace_id" or "project_id" to null in the rule.', rules.SILENT_MOVES),
    Check("2.0", "deferrable keys",
          "2.0 merges each transaction's changes of a row in these tables, so that a copy loses no row. Each alter_rule() below "
          "keeps one event per change. Remove it unless your receivers need that.", rules.DEFERRABLE_KEYS),
)
OF_SQL_EDITION = (
    *OF_RULES,
    Check("2.0", "ignored keys",
          "These rules have keys that outbox.on_unsupported = warn has let you store, and that 2.0 runs. A table with "
          '"condition" or "mask" has made no events, and starts to. Before the update, remove the keys that you do not want '
          "with alter_rule(). After it, the mask sha256 needs outbox.set_mask_salt().", rules.IGNORED_KEYS),
)
CHECKS = (
    *OF_RULES,
    Check("2.0", "cloned rules",
          "These rules seem to be copies that still read their template. Each alter_rule() below makes one read its own schema. "
          'If its "search_path" has further schemas, name them again.', rules.COPIED_RULES),
    Check("2.0", "tenants",
          "These webhooks have no tenant, and do not say that they want all. Each alter_webhook() below keeps sending the "
          "events of all tenants, and makes the webhook critical. For a customer's webhook, give it the workspace_id instead.",
          TENANTS),
    Check("2.0", "roles",
          'The owner of these functions can become a superuser, so their destinations wait until "role" is set again. Each '
          "call below keeps the superuser. Name the owner in it instead, if that role has the privileges that the function needs.",
          ROLES),
    Check("2.0", "exchange",
          "This relay has delivered nothing, and names no exchange. The call below lets it share the exchange. In a test "
          "database, remove that call.", EXCHANGE),
    Check("2.0", "queues",
          "2.0 gives a new queue no TTL by default, but these keep theirs. After the update, repeat your calls of declare_queue(), "
          'so that health reports each TTL. If messages should expire, name "message_ttl" or "dead_letter_ttl".', QUEUES),
    Check("2.0", "units",
          "2.0 ignores these limits, because they have no unit. Add the one that you mean, or set them to 0.", UNITS),
    Check("2.0", "routing keys",
          'These relays go on as they are, but 2.0 refuses to create one without "routing_key". In your migrations and '
          'configuration files, add "routing_key": "{event_type}". A key such as "app.{entity_type}" would keep each row in order.',
          ROUTING_KEYS),
    Check("2.0", "resting webhooks",
          "2.0 keeps all events of a webhook until it delivers them, so the events of these will pile up. Drop those that "
          'nobody needs. To limit the others, set their option "max_retained" after the update.', RESTING),
    Check("2.0", "batch responses",
          '2.0 reads the responses of these webhooks. If "errors" reports no failure at a receiver, set "error_member" to the '
          "member that does.", BATCHES),
    Check("2.0", "attempt limits",
          "2.0 applies these limits only to an event that fails again after another has succeeded. No event dies in an outage, and "
          "a key that fails alone gets at least 20 attempts. If you use a limit to prevent retries, make the code safe to repeat.",
          LIMITS),
    Check("2.0", "linger",
          '2.0 applies the option "linger" to single messages too. Each alter_relay() below removes it. Do the same in your '
          "migrations and configuration files.", LINGER),
    Check("2.0", "pulls",
          "After the update, the rows of these pulls wait until their source has the SQL edition of 2.0.",
          """SELECT format('pull "%%s"', name), 'after the update, run the new script at its source', NULL
               FROM destinations WHERE kind = 'pull' AND options ? 'keep_for'"""),
    Check("2.0", "dependent objects",
          "These objects depend on a routine that 2.0 removes. The update fails until you change or drop them.", DEPENDENTS),
    Check("2.0", "routines",
          "The source of these routines calls one that 2.0 removes. After the update, that call fails.",
          "SELECT object, advice, NULL FROM calls WHERE kind = 'routine'"),
    Check("2.0", "cron jobs",
          "These jobs of pg_cron call a routine that 2.0 removes. After the update, they fail.",
          """SELECT object, advice, NULL FROM calls WHERE kind = 'job'
             UNION ALL
             SELECT 'any job', 'search cron.job yourself, because ' || why, NULL
               FROM (VALUES (%(jobs_error)s::text)) AS failure (why) WHERE why IS NOT NULL"""),
    Check("2.0", "grants",
          "The update drops these grants with their routines. Review each GRANT below before you run it: a replacement can act on "
          "every kind of destination, and may need no further privilege.", GRANTS),
    Check("2.0", "consumers",
          "2.0 removes outbox.ack() and outbox.nack(). The database cannot tell whether the clients of these relays call them.",
          """SELECT format('relay "%%s"', name), 'its clients must call outbox.ack_events(relay, event_ids)', NULL
               FROM outbox.relay WHERE options ->> 'consumer' IS NOT NULL"""),
    Check("2.0", "credentials",
          "2.0 accepts only the documented forms of credentials, and no other prefixes, spellings or nestings. The database cannot "
          "tell what these files and commands hold.", CREDENTIALS),
)

# pg_cron keeps the jobs of all databases in one of them.
CRON_DATABASE = """
    SELECT datname AS home, current_database() AS here FROM pg_database
     WHERE datname = coalesce(current_setting('cron.database_name', true), current_database())"""
HAS_CRON = "SELECT 1 FROM pg_extension WHERE extname = 'pg_cron'"
CRON_JOBS = "SELECT jobid, jobname::text, command FROM cron.job WHERE database = %(database)s"


def between(installed: str, target: str | None) -> list[Check]:
    """The checks of the releases that an update passes. Without a target, those of all newer releases."""
    return [check for check in CHECKS if version_number(installed) < version_number(check.release)
            and (target is None or version_number(check.release) <= version_number(target))]


@contextmanager
def reading(connection: Connection, lock_timeout: float) -> Iterator[None]:
    with transaction(connection), limited_lock_waits(connection, lock_timeout):
        # The backslashes in the queries belong to regular expressions.
        connection.execute("SET TRANSACTION READ ONLY; SET LOCAL standard_conforming_strings = on")
        yield


def jobs_in(connection: Connection, database: str) -> list[Row]:
    return query(connection, CRON_JOBS, database=database) if query(connection, HAS_CRON) else []


def cron_jobs(server: Server, connection: Connection, lock_timeout: float) -> tuple[list[Row], str | None]:
    """Returns the jobs that run in this database, and the reason if they are unknown."""
    if not (found := query(connection, CRON_DATABASE)):
        return [], None
    home, here = found[0]["home"], found[0]["here"]
    if home == here:
        return jobs_in(connection, here), None
    try:
        with server.connect(home, accepts_sql_edition=True, accepts_outdated=True) as other, reading(other, lock_timeout):
            return jobs_in(other, here), None
    except Failure as failure:
        return [], f'database "{home}" cannot be read: {failure.args[0]}'


def destinations_in(connection: Connection) -> list[Row]:
    tables = query(connection, """SELECT relname FROM pg_class
                                   WHERE relnamespace = 'outbox'::regnamespace
                                     AND relname IN ('relay', 'inbox', 'webhook', 'pull')""")
    return [row for table in tables for row in query(
        connection, f"""SELECT %(kind)s::text AS kind, {"target::text" if table["relname"] == "pull" else "name"} AS name,
                               options - 'headers' AS options FROM outbox.{table["relname"]}""", kind=table["relname"])]


def queues_in(connection: Connection) -> list[Row]:
    if not query(connection, "SELECT 1 WHERE to_regclass('outbox.declared_queue') IS NOT NULL"):
        return []
    return query(connection, """SELECT DISTINCT ON (name, queue) name, queue, watched
                                  FROM outbox.declared_queue JOIN outbox.relay USING (relay_id)
                                 ORDER BY name, queue, declared_at DESC""")


def resting_webhooks_in(connection: Connection) -> list[Row]:
    if not query(connection, "SELECT 1 WHERE to_regclass('outbox.webhook') IS NOT NULL"):
        return []
    return query(connection, """
        SELECT name, CASE WHEN paused_at IS NULL THEN 'disabled' ELSE 'paused' END AS state,
               coalesce(backlog, 0) + coalesce((to_jsonb(s) ->> 'deferred')::bigint, 0) AS backlog
          FROM outbox.webhook LEFT JOIN outbox.webhook_state AS s USING (webhook_id)
         WHERE coalesce(paused_at, disabled_at) IS NOT NULL""")


def items_of(checks: Iterable[Check], connection: Connection, jobs: list[Row], jobs_error: str | None) -> list[Row]:
    shared = ", ".join(f"{name} AS ({sql})" for name, sql in SHARED.items())
    values = {"removed": json.dumps(REMOVED), "jobs": json.dumps(jobs, ensure_ascii=False), "jobs_error": jobs_error,
              "rules": rules.as_json(connection), "destinations": json.dumps(destinations_in(connection), ensure_ascii=False),
              "queues": json.dumps(queues_in(connection), ensure_ascii=False),
              "resting": json.dumps(resting_webhooks_in(connection), ensure_ascii=False)}
    return [{"check": check.name} | item for check in checks for item in query(
        connection, f"WITH {shared} SELECT * FROM ({check.query}) AS item (object, advice, keep) ORDER BY 1, 2", **values)]


def run_on_sql_edition(connection: Connection, lock_timeout: float) -> list[Row] | None:
    """None if it is up to date."""
    with reading(connection, lock_timeout):
        if query(connection, "SELECT 1 WHERE to_regproc('outbox.secret_columns') IS NOT NULL"):
            return None
        return items_of(OF_SQL_EDITION, connection, [], None)


def run(checks: list[Check], server: Server, connection: Connection, lock_timeout: float) -> list[Row]:
    if not checks:
        return []
    with reading(connection, lock_timeout):
        # Row security would hide other roles' jobs, and so make the list look complete.
        if connection.info.parameter_status("is_superuser") != "on":
            raise Failure("only a superuser can check or upgrade a database", "Choose another role with -U or PGUSER.")
        return items_of(checks, connection, *cron_jobs(server, connection, lock_timeout))
