-- Only new objects lose their privileges, so an update keeps what administrators have granted.
PERFORM outbox.revoke_defaults(format('FUNCTION %s', oid::regprocedure), proacl)
   FROM pg_proc WHERE pronamespace = to_regnamespace('outbox') AND oid <> ALL (older_functions);
IF NOT is_update THEN
    PERFORM outbox.revoke_defaults('SCHEMA outbox', nspacl) FROM pg_namespace WHERE nspname = 'outbox';
    PERFORM outbox.revoke_defaults(oid::regclass::text, relacl)
       FROM pg_class WHERE relnamespace = to_regnamespace('outbox') AND relkind IN ('r', 'v', 'S');
    RAISE NOTICE 'installed the SQL edition of outbox_relay' USING
        DETAIL = 'Events stay in outbox.sql_edition_event until a server with the extension pulls them.';
END IF;

PERFORM outbox.drop_unused_functions(), outbox.rewrite_functions();
PERFORM set_config('search_path', callers_path, true);
END $install$;
