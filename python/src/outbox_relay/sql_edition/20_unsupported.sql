-- What only the extension can do. The functions that migrations and applications call exist, so that they can say so.

CREATE OR REPLACE FUNCTION outbox.refuse(feature text, instead text, consequence text DEFAULT 'It is ignored.') RETURNS void
    LANGUAGE plpgsql AS $$
DECLARE
    problem CONSTANT text := format('the SQL edition of outbox_relay does not support %s', feature);
BEGIN
    CASE coalesce(nullif(lower(current_setting('outbox.on_unsupported', true)), ''), 'error')
    WHEN 'warn' THEN
        RAISE WARNING feature_not_supported USING MESSAGE = problem, DETAIL = consequence;
    WHEN 'error' THEN
        RAISE feature_not_supported USING MESSAGE = problem,
            HINT = instead || ' On a laptop or in CI, SET outbox.on_unsupported = warn to continue without it.';
    ELSE
        RAISE invalid_parameter_value USING MESSAGE = 'invalid value for outbox.on_unsupported', HINT = 'Use error or warn.';
    END CASE;
END $$;

DECLARE
    on_second_server CONSTANT text := 'Call it on the second server, which pulls the events.';
    by_backfill CONSTANT text := 'Send the rows with outbox.backfill(), or use the extension on a logical replica.';
    by_handler CONSTANT text := 'Emit an event, and let a handler on the second server make this call.';
    missing record;
BEGIN
    FOR missing IN SELECT * FROM (VALUES
        ('adopt', $$target regclass, options jsonb DEFAULT '{}'$$, 'jsonb', 'Let the second server pull that table.'),
        ('apply_config', 'config jsonb, dry_run boolean DEFAULT false, prune boolean DEFAULT false', 'text', on_second_server),
        ('create_inbox', 'name text, options jsonb', 'jsonb', on_second_server),
        ('create_relay', $$name text, options jsonb DEFAULT '{}'$$, 'jsonb', on_second_server),
        ('create_webhook', $$name text, url text, options jsonb DEFAULT '{}'$$, 'jsonb', on_second_server),
        ('reconcile', 'target regclass, since timestamptz DEFAULT NULL, updated_at text DEFAULT NULL, created_at text DEFAULT NULL',
         'text', by_backfill),
        ('register_schema', 'event_type text, schema jsonb', 'integer', 'Validate the payload in the application.'),
        ('schedule', 'key text, deliver_at timestamptz, event_type text, payload jsonb, entity_type text DEFAULT NULL,
                      entity_id text DEFAULT NULL, ordering_key text DEFAULT NULL, workspace_id text DEFAULT NULL,
                      project_id text DEFAULT NULL, initiator_id text DEFAULT NULL, initiator_type text DEFAULT NULL,
                      schema_version text DEFAULT NULL, headers jsonb DEFAULT NULL, max_wait interval DEFAULT NULL',
         'timestamptz', by_handler),
        ('track_schema', $$schema regnamespace, rule jsonb DEFAULT '{}'$$, 'text', 'Call outbox.track() for each table.'),
        ('unschedule', 'key text', 'boolean', by_handler)
    ) AS f(name, arguments, result, instead) LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION outbox.%I(%s) RETURNS %s LANGUAGE plpgsql SECURITY DEFINER
                            SET search_path = pg_catalog, pg_temp AS $$ BEGIN PERFORM outbox.refuse(%L, %L); RETURN NULL; END $$',
                       missing.name, missing.arguments, missing.result, format('outbox.%s()', missing.name), missing.instead);
    END LOOP;
END;

