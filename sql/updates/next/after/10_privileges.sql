
-- PUBLIC has no privilege on a new object, unless a GRANT follows below. The privileges on older objects belong to the
-- administrator.
DO $$
DECLARE
    object text;
BEGIN
    FOR object IN SELECT CASE classid WHEN 'pg_catalog.pg_proc'::regclass THEN 'ROUTINE ' ELSE 'TABLE ' END || identity
                    FROM pg_catalog.pg_depend, pg_catalog.pg_identify_object(classid, objid, 0)
                   WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_catalog.pg_extension WHERE extname = 'outbox_relay')
                     AND classid IN ('pg_catalog.pg_proc'::regclass, 'pg_catalog.pg_class'::regclass)
                     AND identity <> ALL (pg_catalog.current_setting('outbox_relay_update.old_objects')::text[]) LOOP
        EXECUTE pg_catalog.format('REVOKE ALL ON %s FROM PUBLIC', object);
    END LOOP;
END
$$;

-- A role that could dump the extension's tables still can.
DO $$
DECLARE
    reader regrole;
BEGIN
    FOR reader IN SELECT grantee FROM pg_catalog.pg_class, pg_catalog.aclexplode(relacl)
                   WHERE oid = 'outbox.vacated_name'::regclass AND privilege_type = 'SELECT' AND grantee NOT IN (0, relowner) LOOP
        EXECUTE pg_catalog.format('GRANT SELECT ON outbox.restore_protection, outbox.declared_queue TO %s', reader);
    END LOOP;
END
$$;

-- A role that could export or apply the configuration still can. These functions run with the privileges of their caller.
DO $$
DECLARE
    caller regrole;
BEGIN
    FOR caller IN SELECT grantee FROM pg_catalog.pg_proc, pg_catalog.aclexplode(proacl)
                   WHERE oid = 'outbox.config_entries'::regproc AND grantee NOT IN (0, proowner) LOOP
        EXECUTE pg_catalog.format('GRANT EXECUTE ON FUNCTION outbox.foreign_login, outbox.pull_entries, outbox.replace_foreign_options, '
                                  'outbox.has_destination, outbox.apply_pull_entry TO %s', caller);
    END LOOP;
END
$$;
