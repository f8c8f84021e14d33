-- The SQL edition of outbox_relay: outbox.track() and outbox.emit() for a server that cannot load the extension.
-- It only captures events. A second server, which has the extension, pulls and delivers them: see docs/how-to/managed.md.
--
-- Run this script as the owner of the database. Run it again to update; rules, events and grants stay.
--
-- The script is the files of sql/edition, joined in name order. They form one statement, so that it
-- is atomic with any client, also with one that continues after an error.
--
-- The public functions and the trigger functions set a safe search_path. All others can rely on it, and are granted to nobody.
--
-- A dump shows the body after RETURN without quotes, and Liquibase takes a question mark there for a parameter. So such
-- bodies call jsonb_exists() instead of its operator.
DO $install$
DECLARE
    -- By default, Liquibase cuts the script at its first semicolon. The error quotes that piece, and so shows this advice.
    advice CONSTANT pg_catalog.text := 'This script is one statement. With Liquibase, set splitStatements:false.';
    callers_path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
    older_functions pg_catalog.oid[];
    older_relations pg_catalog.oid[];
    health_grants pg_catalog.aclitem[];
    is_update boolean;
    installer pg_catalog.name;
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('outbox_relay SQL edition', 0));     -- two deployments take turns

installer := (SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'outbox');
is_update := EXISTS (SELECT FROM pg_class WHERE relnamespace = to_regnamespace('outbox') AND relname = 'sql_edition_event');
older_functions := ARRAY(SELECT oid FROM pg_proc WHERE pronamespace = to_regnamespace('outbox'));
older_relations := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace('outbox'));

IF current_setting('server_version_num')::int < 150000 THEN
    RAISE feature_not_supported USING MESSAGE = 'the SQL edition needs PostgreSQL 15 or later';
ELSIF EXISTS (SELECT FROM pg_extension WHERE extname = 'outbox_relay') THEN
    RAISE duplicate_object USING MESSAGE = 'the SQL edition cannot be installed beside the extension outbox_relay',
        HINT = 'The extension has the same functions, so this database does not need the SQL edition.';
ELSIF installer IS NULL THEN
    CREATE SCHEMA outbox;
ELSIF installer <> current_user THEN
    RAISE insufficient_privilege USING MESSAGE = format('schema "outbox" belongs to role "%s"', installer),
        HINT = 'Run the script as that role.';
ELSIF NOT is_update AND EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND deptype = 'n'
                                                        AND refobjid = to_regnamespace('outbox')) THEN
    RAISE duplicate_schema USING MESSAGE = 'schema "outbox" already contains other objects',
        HINT = 'Rename that schema. The SQL edition needs its name.';
END IF;

