
-- What all kinds of destination have in common.

-- This is the one place in SQL that decides whether a destination is paused or restored. Either keeps it from working until it
-- is resumed. Each branch must stay a plain scan with exactly these types: only then does the planner drop the other kinds, and
-- use an index for a join on id. The name of a pull has its schema only under the fixed search_path of our functions.
CREATE OR REPLACE VIEW outbox.destination_state AS
    SELECT kind, id, name, options, paused_at IS NOT NULL AS paused, paused_at, pause_reason,
           d.log_id <> here.log_id OR id IN (SELECT id FROM outbox.paused_by_restore) AS restored
      FROM (SELECT 'relay'::text, relay_id::bigint, name, options,
                   CASE WHEN paused THEN paused_at END, CASE WHEN paused THEN pause_reason END, log_id
              FROM outbox.relay     -- it remembers a pause that has ended
            UNION ALL
            SELECT 'webhook'::text, webhook_id, name, options, paused_at, pause_reason, log_id FROM outbox.webhook
            UNION ALL
            SELECT 'inbox'::text, inbox_id::bigint, name, options, paused_at, pause_reason, log_id FROM outbox.inbox
            UNION ALL
            SELECT 'pull'::text, pull_id::bigint, target::text, options, paused_at, pause_reason, log_id FROM outbox.pull
           ) AS d (kind, id, name, options, paused_at, pause_reason, log_id)
     CROSS JOIN (SELECT log_id FROM outbox.installation LIMIT 1) AS here;   -- the limit tells the planner that it has one row
COMMENT ON VIEW outbox.destination_state IS
    'Internal. Each relay, webhook, inbox and pull, whether a user has paused it, and whether it was restored or copied from '
    'another database. The options of a webhook can contain secrets.';

-- The source of a pull compares these with those of the former second server. An address is what tells production's destination
-- from that of staging, without the credentials, which can change in between. A webhook's path can be a secret, so it is hashed.
-- The relay "default" gets its row only with the first event.
CREATE OR REPLACE FUNCTION outbox.destination_addresses(default_broker text) RETURNS jsonb
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH relays AS (
        SELECT name, options, unused FROM outbox.relay WHERE NOT options ? 'webhooks'
        UNION ALL
        SELECT 'default', '{}', true
         WHERE NOT EXISTS (TABLE outbox.dropped_default) AND NOT EXISTS (SELECT FROM outbox.relay WHERE name = 'default')
    ), addresses (kind, name, address) AS (
        SELECT 'webhook', name, regexp_replace(url, '//[^/?#]*@', '//') FROM outbox.webhook
        UNION ALL
        SELECT 'relay', name, broker || jsonb_build_array(options -> 'exchange', options -> 'routing_key')::text
          FROM relays, LATERAL (SELECT CASE
                   WHEN options ? 'server' THEN (SELECT jsonb_object_agg(option_name, option_value)::text
                                                   FROM pg_foreign_server, pg_options_to_table(srvoptions)
                                                  WHERE srvname = options ->> 'server' AND option_name !~ '^(tls|credentials)')
                   WHEN NOT options ?| '{handler, consumer}' THEN nullif(default_broker, '') END) AS b (broker)
         WHERE NOT (unused AND options = '{}' AND broker IS NULL)
    )
    SELECT jsonb_object_agg(format('%s "%s"', kind, name), encode(sha256(convert_to(address, 'UTF8')), 'hex')) FROM addresses
$$;
COMMENT ON FUNCTION outbox.destination_addresses IS
    'Internal. A hash of the address of each relay and webhook, by kind and name. Null if nothing would get an event.';
