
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
