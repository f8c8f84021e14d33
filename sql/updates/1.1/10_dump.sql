
-- pg_dump reads a configuration sequence even with --schema-only, which fails for every role without privileges on it.
-- Removing the sequence from the extension unmarks it. outbox.create_relay() skips the ids of restored relays.
ALTER EXTENSION outbox_relay DROP SEQUENCE outbox.relay_id;
ALTER EXTENSION outbox_relay ADD SEQUENCE outbox.relay_id;
