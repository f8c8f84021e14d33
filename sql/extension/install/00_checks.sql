
-- What the server must provide.

SELECT outbox.check_preload();

DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_publication WHERE puballtables) THEN
        RAISE WARNING 'a publication FOR ALL TABLES includes the tables of outbox_relay'
              USING HINT = 'Install the extension on every subscriber as well: without its tables there, a subscription stalls.';
    END IF;
END
$$;
