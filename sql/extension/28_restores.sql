
-- The pause of a server that is a copy, which src/worker/restore_mark.hpp detects.
--
-- Until a database has dealt with the server's mark, all its destinations count as paused, so nothing is delivered before the
-- keeper has its turn. The pause is then stored for each, and a resume ends it for one. It is apart from a manual pause, and
-- changes no log_id, so a resume keeps a relay's start, and the original's own pauses stay. The mark -1 holds a promoted
-- standby, which may be no copy, so it is never stored.

-- 1 is the relay "default", which may have no row yet. A template copy is newer than the mark, and has the pause of a dump.
CREATE OR REPLACE VIEW outbox.paused_by_restore AS
    SELECT id, paused_at FROM outbox.restore_pause WHERE ended_at IS NULL
    UNION ALL
    SELECT id, pg_postmaster_start_time()
      FROM (SELECT relay_id::bigint FROM outbox.relay UNION SELECT webhook_id FROM outbox.webhook UNION SELECT inbox_id FROM outbox.inbox
            UNION SELECT pull_id FROM outbox.pull UNION VALUES (1), (0), (-1)) AS d (id)
     WHERE current_setting('outbox_relay.restore_mark', true) <> '0' AND current_setting('outbox_relay.pause_restored', true) = 'on'
       AND EXISTS (SELECT FROM outbox.installation JOIN pg_catalog.pg_database AS d ON d.oid = database_oid
                    WHERE datname = current_database()
                      AND nullif(restore_mark, '-1') IS DISTINCT FROM current_setting('outbox_relay.restore_mark', true));
COMMENT ON VIEW outbox.paused_by_restore IS
    'Internal. The relays, webhooks, inboxes and pulls that are paused because the server is a copy. 0 stands for the scheduled '
    'events, and -1 for the archive.';

-- The mark can appear at any moment. It is read before the view, which has therefore seen it too.
CREATE OR REPLACE FUNCTION outbox.store_restore_pause() RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mark CONSTANT integer := current_setting('outbox_relay.restore_mark');
BEGIN
    IF mark > 0 THEN
        WITH seen AS (UPDATE outbox.installation SET restore_mark = mark WHERE restore_mark <> mark::text RETURNING 1)
        INSERT INTO outbox.restore_pause SELECT id, min(paused_at) FROM outbox.paused_by_restore WHERE EXISTS (TABLE seen) GROUP BY id
            ON CONFLICT (id) DO UPDATE SET paused_at = excluded.paused_at, ended_at = NULL;
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.store_restore_pause IS 'Internal. Stores outbox.paused_by_restore.';

-- Nobody can resume the scheduled events or an unused "default", so they go on with the first destination. Neither reaches
-- anything outside by itself.
CREATE OR REPLACE FUNCTION outbox.end_restore_pause(id bigint) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM outbox.paused_by_restore AS p WHERE p.id IN ($1, 0, 1)) THEN
        PERFORM outbox.store_restore_pause();
        UPDATE outbox.restore_pause AS p SET ended_at = clock_timestamp()
         WHERE ended_at IS NULL AND (p.id = $1 OR $1 <> -1 AND (p.id = 0 OR p.id = 1 AND outbox.is_dormant(1)));
    END IF;
END
$$;
COMMENT ON FUNCTION outbox.end_restore_pause IS 'Internal. Removes a row from outbox.paused_by_restore.';

-- A test copy may try one destination, and must not write to the original's archive then. So the archive of a dump starts with
-- the last destination, when the database has evidently moved, and that of a copied server only with a call of its own.
CREATE OR REPLACE FUNCTION outbox.begin_resume(kind text, name text) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    resumed record;
BEGIN
    SELECT id, restored AND id NOT IN (SELECT id FROM outbox.paused_by_restore) AS is_of_dump INTO resumed
      FROM outbox.destination_state AS d WHERE (d.kind, d.name) = ($1, $2);
    IF resumed.is_of_dump AND (kind, name) = ('relay', 'default') THEN      -- it goes on as in the original
        INSERT INTO outbox.exchange_claim SELECT log_id FROM outbox.installation ON CONFLICT DO NOTHING;
    END IF;
    IF resumed.is_of_dump AND NOT EXISTS (SELECT FROM outbox.destination_state AS d
                                           WHERE restored AND NOT paused AND id <> resumed.id AND d.name <> 'outbox.webhooks'
                                             AND NOT (id = 1 AND outbox.is_dormant(1))) THEN
        UPDATE outbox.archive AS a SET log_id = here.log_id FROM outbox.installation AS here WHERE a.log_id IS DISTINCT FROM here.log_id;
    END IF;
    PERFORM outbox.end_restore_pause(resumed.id);
END
$$;
COMMENT ON FUNCTION outbox.begin_resume IS
    'Internal. What a resume does about a restore or a copy. It must run before the destination gets this database''s log_id.';

CREATE OR REPLACE FUNCTION outbox.resume_restored() RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('outbox_relay.restore_mark') = '-1' THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the server was just promoted, and does not know yet whether it is a copy',
              HINT = 'Stop its former primary, which ends the wait. Otherwise repeat the call in a minute.';
    END IF;
    PERFORM outbox.store_restore_pause();
    PERFORM outbox.lock_webhook(name) FROM outbox.webhook JOIN outbox.paused_by_restore ON id = webhook_id ORDER BY id;
    UPDATE outbox.restore_pause SET ended_at = clock_timestamp() WHERE ended_at IS NULL;
    IF NOT FOUND THEN
        RAISE NOTICE 'nothing was paused because the server is a copy'
              USING HINT = 'Use outbox.resume_destination() for other pauses, such as that of a dump.';
    END IF;
    PERFORM outbox.announce_change();
END
$$;
COMMENT ON FUNCTION outbox.resume_restored IS
    'Ends the pause of this database on a server that was restored or copied. Other pauses stay. Errors: '
    'object_not_in_prerequisite_state.';
