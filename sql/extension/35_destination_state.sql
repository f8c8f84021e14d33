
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
