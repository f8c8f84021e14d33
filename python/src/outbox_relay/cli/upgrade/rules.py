"""What 2.0 changes about the stored rules of a database, in either edition. checks.py describes the form of the queries."""

import json
from contextlib import suppress

from outbox_relay import sql_edition
from outbox_relay.admin.session import Connection, has_sql_edition
from outbox_relay.cli.database import query

# The argument of a manual trigger need not be JSON. The chunks of a hypertable have copies of its trigger.
OF_EXTENSION = """
    SELECT tgrelid::bigint AS target, tgname::text,
           convert_from(substring(tgargs FOR length(tgargs) - 1), getdatabaseencoding()) AS rule
      FROM pg_trigger JOIN pg_proc AS p ON p.oid = tgfoid JOIN pg_class AS c ON c.oid = tgrelid
     WHERE (pronamespace, proname) = ('outbox'::regnamespace, 'capture') AND tgnargs = 1 AND tgtype & 1 = 1 AND tgparentid = 0
       AND relnamespace IS DISTINCT FROM to_regnamespace('_timescaledb_internal')"""
# The SQL edition may have stored "serialize", but ignores it.
OF_SQL_EDITION = "SELECT target::bigint, trigger_name::text AS tgname, (rule - 'serialize')::text AS rule FROM outbox.rules"

# The database lacks outbox.secret_columns(), so this provides the arguments for its body.
_BODY = sql_edition.script().partition("FUNCTION outbox.secret_columns(")[2].split("$$")[1]
RULES = """
    SELECT target, tgname, format('%%s.%%I', relnamespace::regnamespace, relname) AS name, relname::text AS table_name,
           jsonb_build_object('entity_id', ARRAY(
               SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
                WHERE indrelid = target AND indisprimary)) || rule AS rule
      FROM jsonb_to_recordset(%(rules)s::jsonb) AS r (target oid, tgname text, rule jsonb) JOIN pg_class AS c ON c.oid = target"""
SECRETS = f"""
    SELECT r.name, tgname, r.rule, secret.*
      FROM rules AS r,
           LATERAL (SELECT jsonb_agg(jsonb_build_object(
                               'name', attname, 'type', coalesce(nullif(typbasetype, 0), atttypid), 'inputs', ARRAY(
                                   SELECT input.attname FROM pg_attrdef AS d
                                     JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
                                     JOIN pg_attribute AS input ON (input.attrelid, input.attnum) = (refobjid, refobjsubid)
                                    WHERE (adrelid, adnum) = (target, a.attnum) AND input.attnum <> a.attnum)) ORDER BY attnum)
                      FROM pg_attribute AS a JOIN pg_type AS t ON t.oid = atttypid
                     WHERE attrelid = target AND attnum > 0 AND attgenerated <> 'v') AS described (columns),
           LATERAL ({_BODY}) AS secret (column_name, is_hidden)"""

HIDDEN_COLUMNS = """
    SELECT 'table ' || name, 'its events lose ' || string_agg(quote_ident(column_name), ', '),
           CASE tgname WHEN '!outbox_capture' THEN format('SELECT outbox.alter_rule(%%L, %%L) IS NOT NULL', name,
                                                          jsonb_build_object('include', jsonb_agg(column_name))) END
      FROM secrets WHERE is_hidden GROUP BY name, tgname"""
SECRET_KEYS = """
    SELECT 'table ' || name, format('its events carry %%I as their entity_id', column_name), NULL
      FROM secrets WHERE rule -> 'entity_id' ? column_name AND (rule -> 'columns' ? column_name) IS NOT TRUE"""
DEFERRABLE_KEYS = """
    SELECT 'table ' || name, 'its key is deferrable',
           CASE tgname WHEN '!outbox_capture' THEN format('SELECT outbox.alter_rule(%%L, %%L) IS NOT NULL', name,
                                                          '{"coalesce": false}') END
      FROM rules
     WHERE NOT rule @> '{"coalesce": true}' AND rule ->> 'lists' IS NULL AND coalesce(rule ->> 'serialize', 'commit') = 'commit'
       AND (SELECT bool_and(condeferrable) FROM pg_constraint
             WHERE conrelid = target AND contype IN ('p', 'u')
               AND conkey <@ ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = target AND rule -> 'entity_id' ? attname))"""
# It prints no statement, because removing "condition" or "mask" would publish what they hide.
IGNORED_KEYS = """
    SELECT 'table ' || name, 'its rule starts to use ' || string_agg(format('"%%s"', key), ', ' ORDER BY key), NULL
      FROM rules, unnest('{condition, mask, variant, enrich, coalesce, lists}'::text[]) AS key
     WHERE rule ->> key IS NOT NULL GROUP BY name"""
SETTINGS = """
    SELECT 'table ' || name, format('"%%s" has %%s', key, entry), NULL
      FROM rules, unnest('{initiator_id_setting, initiator_type_setting}'::text[]) AS key,
           jsonb_path_query(rule -> key, '$[*]') AS entry
     WHERE entry #>> '{}' ~ '[^[:alnum:]_$.]|^request[.](jwt[.]claims|headers|cookies)$'"""
COPIED_RULES = """
    SELECT 'table ' || copy.name, format('its rule reads the tables of schema %%s', schema),
           CASE copy.tgname WHEN '!outbox_capture' THEN format('SELECT outbox.alter_rule(%%L, %%L) IS NOT NULL', copy.name,
                                                               '{"search_path": null}') END
      FROM rules AS copy, split_part(copy.rule ->> 'search_path', ',', 1) AS schema, rules AS original
     WHERE original.name = format('%%s.%%I', schema, copy.table_name) AND original.target <> copy.target"""
SILENT_MOVES = """
    SELECT 'table ' || name, format('a change of %%I will make an event', tenant), NULL
      FROM rules, unnest('{workspace_id, project_id}'::text[]) AS key, jsonb_extract_path_text(rule, key) AS tenant
     WHERE tenant IS NOT NULL AND rule #>> '{verbs,delete}' IS NOT NULL
       AND (rule #> '{verbs,update}' = 'null'
            OR CASE WHEN rule -> 'watch' NOT IN ('null', '[]') THEN NOT rule -> 'watch' ? tenant
                    ELSE rule -> 'ignore' ? tenant OR rule -> 'exclude' ? tenant
                         OR rule -> 'columns' NOT IN ('null', '[]') AND NOT rule -> 'columns' ? tenant END)"""


def as_json(connection: Connection) -> str:
    """The value of the parameter `rules`."""
    rules = []
    for row in query(connection, OF_SQL_EDITION if has_sql_edition(connection) else OF_EXTENSION):
        with suppress(ValueError, RecursionError):
            if isinstance(rule := json.loads(row["rule"] or "null"), dict):
                rules.append(row | {"rule": rule})
    return json.dumps(rules, ensure_ascii=False)
