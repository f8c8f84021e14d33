-- The helpers of earlier versions that nothing calls any more, or that now have more arguments.
EXECUTE (SELECT coalesce('DROP FUNCTION ' || string_agg(oid::regprocedure::text, ', '), '') FROM pg_proc AS p
          WHERE pronamespace = 'outbox'::regnamespace
            AND (proname IN ('branch_sql', 'fingerprint', 'is_secret', 'looks_secret', 'new_tracking', 'warn_of_hidden_key',
                             'without_new_secrets')
                 OR (proname, pronargs) IN (('advise', 3), ('exposed_columns', 2), ('open_for_backfill', 1), ('backfill_whole', 2),
                                            ('backfill_chunk', 2), ('backfill_loop_hint', 1), ('insert_snapshots', 4))));

-- Security advisors, such as Supabase's, report each function without a search_path. All helpers inherit a safe one, so this only
-- quiets them. It leaves out those that run for each event, because a setting costs each call, and prevents inlining.
-- A SQL function with a setting is planned again for each query that calls it. So the helpers that run for each column are in
-- PL/pgSQL, which keeps its plans.
EXECUTE (SELECT coalesce(string_agg(format('ALTER FUNCTION %s SET search_path = pg_catalog, pg_temp', oid::regprocedure), ';'), '')
           FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace
            AND NOT EXISTS (SELECT FROM unnest(proconfig) AS s WHERE s ^@ 'search_path=')
            AND proname <> ALL ('{ask, capture_items, capture_versions, change_of, change_of_lists, check_event_type, checked_headers,
                                  clock_number, difference, event_type_of, fitted, is_anonymous, last_staged, lock_slots, max_event_size,
                                  max_list_items, may_be_off, member_of, net_change, net_versions, new_event_id, next_id, only_change,
                                  other_tenants, parse_array, payload_of, slot_of, stage, unpulled_events, unquoted, write_changes}'));

-- Only new objects lose their privileges, so an update keeps what administrators have granted.
PERFORM outbox.revoke_defaults(format('FUNCTION %s', oid::regprocedure), proacl)
   FROM pg_proc WHERE pronamespace = to_regnamespace('outbox') AND oid <> ALL (older_functions);
PERFORM outbox.revoke_defaults(oid::regclass::text, relacl)
   FROM pg_class WHERE relnamespace = to_regnamespace('outbox') AND relkind IN ('r', 'v', 'S') AND oid <> ALL (older_relations);
IF is_update AND 'outbox.sql_edition_kept'::regclass <> ALL (older_relations) THEN
    -- Otherwise the next dump of a role for backups would fail.
    EXECUTE (SELECT coalesce(string_agg(format('GRANT SELECT ON outbox.sql_edition_kept, outbox.sql_edition_backfill TO %s',
                                               grantee::regrole), ';'), '')
               FROM pg_class, aclexplode(relacl)
              WHERE oid = 'outbox.sql_edition_event'::regclass AND privilege_type = 'SELECT' AND grantee <> 0);
    RAISE NOTICE 'this database can now keep events until they are delivered' USING
        DETAIL = 'Without that, they are lost if the second server is lost.',
        HINT = 'Call outbox.grant_access(''ROLE'', ''pull'') for the puller''s role. Then update the second server, '
               || 'which says how to switch.';
ELSIF NOT is_update THEN
    PERFORM outbox.revoke_defaults('SCHEMA outbox', nspacl) FROM pg_namespace WHERE nspname = 'outbox';
    RAISE NOTICE 'installed the SQL edition of outbox_relay' USING
        DETAIL = 'Events stay in outbox.sql_edition_event until a server with the extension pulls them.';
END IF;
IF 'outbox.sql_edition_salt'::regclass <> ALL (older_relations) THEN
    -- Only the purpose "backup" reads the backfills. Pullers may have that grant too, and must not see the salt.
    EXECUTE (SELECT coalesce(string_agg(format(
                        'GRANT SELECT ON outbox.sql_edition_stage, outbox.sql_edition_chain, outbox.sql_edition_lock, '
                        || 'outbox.sql_edition_salt TO %s',
                        grantee::regrole), ';'), '')
               FROM pg_class, aclexplode(relacl)
              WHERE oid = 'outbox.sql_edition_backfill'::regclass AND privilege_type = 'SELECT' AND grantee <> 0
                AND has_sequence_privilege(grantee, 'outbox.lastval', 'SELECT')
                AND NOT has_table_privilege(grantee, 'outbox.sql_edition_event', 'DELETE'));
    PERFORM outbox.activate_keys();
END IF;
IF 'outbox.sql_edition_lease'::regclass <> ALL (older_relations) THEN
    EXECUTE (SELECT coalesce(string_agg(format(
                        'GRANT SELECT ON outbox.sql_edition_lease, outbox.sql_edition_destination, outbox.sql_edition_batch, '
                        || 'outbox.sql_edition_floor, outbox.sql_edition_owed TO %s',
                        grantee::regrole), ';'), '')
               FROM pg_class, aclexplode(relacl)
              WHERE oid = 'outbox.sql_edition_backfill'::regclass AND privilege_type = 'SELECT' AND grantee <> 0);
    -- The purpose "pull" had this function instead.
    PERFORM outbox.grant_access(grantee::regrole, 'pull')
       FROM pg_proc, aclexplode(proacl) WHERE oid = to_regproc('outbox.keep_events') AND grantee NOT IN (0, proowner);
    IF to_regproc('outbox.keep_events') IS NOT NULL THEN
        DROP FUNCTION outbox.keep_events;
    END IF;
END IF;
IF 'outbox.problems'::regproc <> ALL (older_functions) THEN
    GRANT USAGE ON SCHEMA outbox TO pg_monitor;
    GRANT EXECUTE ON FUNCTION outbox.health, outbox.problems, outbox.metrics TO pg_monitor;
    EXECUTE (SELECT coalesce(string_agg(format('GRANT EXECUTE ON FUNCTION outbox.health TO %s %s',
                                               CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                                               CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), ';'), '')
               FROM aclexplode(health_grants));
END IF;

PERFORM outbox.drop_unused_functions(), outbox.rewrite_functions();
PERFORM outbox.add_transaction_id();     -- last, because writers wait from here until the commit
PERFORM set_config('search_path', callers_path, true);
END $install$;
