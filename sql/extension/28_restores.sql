
-- The pause after a restore from a physical backup, which src/supervisor/restore_mark.hpp detects.
--
-- Until a database has dealt with the server's mark, all its destinations count as paused, so nothing is delivered before the
-- keeper has its turn. The pause is then stored for each, and a resume ends it for one. It is apart from a manual pause, and
-- changes no log_id, so a resume keeps a relay's start, and the original's own pauses stay.

-- 1 is the relay "default", which may have no row yet.
CREATE OR REPLACE VIEW outbox.paused_by_restore AS
    SELECT id, paused_at FROM outbox.restore_pause
    UNION ALL
    SELECT id, pg_postmaster_start_time()
      FROM (SELECT relay_id::bigint FROM outbox.relay UNION SELECT webhook_id FROM outbox.webhook UNION SELECT inbox_id FROM outbox.inbox
            UNION SELECT pull_id FROM outbox.pull UNION VALUES (1), (0), (-1)) AS d (id)
     WHERE current_setting('outbox_relay.restore_mark', true) <> '0'
       AND EXISTS (SELECT FROM outbox.installation, outbox.restore_protection
                    WHERE restore_mark <> current_setting('outbox_relay.restore_mark', true));
COMMENT ON VIEW outbox.paused_by_restore IS
    'Internal. The relays, webhooks, inboxes and pulls that a restore has paused. 0 stands for the scheduled events, and -1 for '
    'the archive.';

-- The mark is dealt with before the database opts in, so that a restore from before that never pauses it.
CREATE OR REPLACE FUNCTION outbox.store_restore_pause() RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM outbox.restore_protection WHERE current_setting('outbox_relay.pause_restored') = 'off';
    WITH seen AS (UPDATE outbox.installation SET restore_mark = current_setting('outbox_relay.restore_mark')
                   WHERE current_setting('outbox_relay.restore_mark') NOT IN ('0', restore_mark) RETURNING 1)
    INSERT INTO outbox.restore_pause SELECT * FROM outbox.paused_by_restore WHERE EXISTS (TABLE seen) ON CONFLICT DO NOTHING;
    INSERT INTO outbox.restore_protection
    SELECT clock_timestamp() WHERE current_setting('outbox_relay.pause_restored') = 'on' AND NOT EXISTS (TABLE outbox.restore_protection);
$$;
COMMENT ON FUNCTION outbox.store_restore_pause IS
    'Internal. Stores outbox.paused_by_restore, and what the setting outbox_relay.pause_restored says.';

CREATE OR REPLACE FUNCTION outbox.end_restore_pause(id bigint) RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.store_restore_pause() WHERE EXISTS (SELECT FROM outbox.paused_by_restore WHERE id = $1);
    DELETE FROM outbox.restore_pause WHERE id = $1;
$$;
COMMENT ON FUNCTION outbox.end_restore_pause IS 'Internal. Removes one row of outbox.paused_by_restore.';

CREATE OR REPLACE FUNCTION outbox.resume_database() RETURNS void
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT outbox.end_restore_pause(0), outbox.end_restore_pause(-1);
    UPDATE outbox.archive AS a SET log_id = here.log_id FROM outbox.installation AS here WHERE a.log_id IS DISTINCT FROM here.log_id;
$$;
COMMENT ON FUNCTION outbox.resume_database IS
    'Internal. Lets the archive and the scheduled events of a restored database go on. The resume of any destination does that.';
