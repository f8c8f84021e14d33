-- Prepares a database for `bash test/run slow_discard`. The scripts of pg_regress create and drop the extension, which
-- takes minutes with discarded caches. So those two statements keep their caches, and all others discard them.
DROP EXTENSION outbox_relay;

CREATE FUNCTION pg_catalog.keep_caches() RETURNS event_trigger LANGUAGE plpgsql
    AS 'BEGIN SET LOCAL debug_discard_caches = 0; END';
CREATE EVENT TRIGGER keep_caches ON ddl_command_start WHEN TAG IN ('CREATE EXTENSION', 'DROP EXTENSION')
    EXECUTE FUNCTION pg_catalog.keep_caches();
