
-- Nothing records a role's purposes, so a role counts as having one if it has all of its privileges on the old objects. It
-- then gets those on the new objects too. The same holds for a role that may call every function, as the caller of
-- outbox.apply_config() must. A catalog without outbox.grant_access() had no purposes, and its grants would prove too little.
DO $$
DECLARE
    old_objects CONSTANT text[] := current_setting('outbox_relay_update.old_objects');
    newly_dumped CONSTANT text[] := string_to_array(coalesce(current_setting('outbox_relay_update.newly_dumped', true), ''), ',');
    statement text;
BEGIN
    FOR statement IN
        WITH members AS (
            SELECT 'ROUTINE' AS kind, proname AS name, prokind = 'f' AS is_function, tableoid, oid, proowner AS owner, proacl AS acl
              FROM pg_proc WHERE pronamespace = 'outbox'::regnamespace AND proname <> 'execute_outside_script'
            UNION ALL
            SELECT 'TABLE', relname, false, tableoid, oid, relowner, relacl FROM pg_class WHERE relnamespace = 'outbox'::regnamespace
        ), needs AS (
            SELECT purpose, privilege, kind, identity, owner, acl,
                   identity = ANY (old_objects) AND NOT (purpose = 'backup' AND identity = ANY (newly_dumped)) AS is_old
              FROM (SELECT * FROM outbox.purposes()
                    UNION ALL SELECT 'every function', 'EXECUTE', 'ROUTINE', name FROM members WHERE is_function) AS p
              JOIN members USING (kind, name), pg_identify_object(tableoid, oid, 0) AS o (type, schema, object_name, identity)
             WHERE (tableoid, oid) IN (SELECT classid, objid FROM pg_depend WHERE deptype = 'e')
        ), holders AS (
            SELECT purpose, grantee FROM needs, aclexplode(acl)
             WHERE is_old AND privilege_type = privilege AND grantee NOT IN (0, owner)
             GROUP BY purpose, grantee
            HAVING count(DISTINCT (privilege, identity)) = (SELECT count(*) FROM needs AS n WHERE n.purpose = needs.purpose AND is_old)
        )
        SELECT DISTINCT format('GRANT %s ON %s %s TO %s', privilege, kind, identity, grantee::regrole)
          FROM holders JOIN needs USING (purpose)
         WHERE NOT is_old AND EXISTS (SELECT FROM unnest(old_objects) AS old WHERE starts_with(old, 'outbox.grant_access('))
    LOOP
        PERFORM outbox.execute_outside_script(statement);
    END LOOP;
END
$$;
DROP FUNCTION outbox.execute_outside_script;
SET LOCAL outbox_relay_update.old_objects = '';

-- New objects belong to the role that runs the update, but the extension uses them as the owner of the log. If that role is no
-- longer a superuser, it must own them. A SECURITY DEFINER function keeps its owner, whose privileges it may need.
DO $$
DECLARE
    log_owner CONSTANT regrole := (SELECT relowner FROM pg_catalog.pg_class WHERE oid = 'outbox.event'::regclass);
    object text;
BEGIN
    IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE oid = log_owner) THEN
        RETURN;
    END IF;
    FOR object IN SELECT type || ' ' || identity
                    FROM pg_catalog.pg_depend, pg_catalog.pg_identify_object(classid, objid, 0)
                   WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_catalog.pg_extension WHERE extname = 'outbox_relay')
                     AND (objid IN (SELECT oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'v') AND relowner <> log_owner)
                          OR objid IN (SELECT oid FROM pg_catalog.pg_proc WHERE NOT prosecdef AND proowner <> log_owner)) LOOP
        EXECUTE pg_catalog.format('ALTER %s OWNER TO %s', object, log_owner);
    END LOOP;
END
$$;

-- Stored rules get the defaults of this release, such as the hiding of secrets. That blocks no write.
CREATE FUNCTION outbox.store_safe_defaults(target regclass) RETURNS void
    LANGUAGE c STRICT AS 'MODULE_PATHNAME', 'outbox_store_safe_defaults';
SELECT count(outbox.store_safe_defaults(target)) FROM (SELECT DISTINCT target FROM outbox.rules ORDER BY target) AS tracked;
DROP FUNCTION outbox.store_safe_defaults;
