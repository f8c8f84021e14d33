
-- Capture on a logical replica.

-- Since PostgreSQL 16, an abort also advances the subscription's position. Until 16.5, it did so after an error in the commit of
-- an applied transaction, which is where rules with lists run. PostgreSQL 17.0 has the fix.
CREATE OR REPLACE FUNCTION outbox.skips_failed_commits(server_version integer DEFAULT current_setting('server_version_num')::integer)
    RETURNS boolean LANGUAGE sql IMMUTABLE
    RETURN server_version BETWEEN 160000 AND 160004;
COMMENT ON FUNCTION outbox.skips_failed_commits IS
    'Internal. Whether a subscription of this PostgreSQL release skips a transaction whose commit fails.';

CREATE OR REPLACE FUNCTION outbox.capture_replicated(enabled boolean DEFAULT true) RETURNS integer
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    functions CONSTANT regproc[] := '{outbox.capture, outbox.capture_list, outbox.adopted_row}';
    other_modes CONSTANT "char"[] := CASE WHEN enabled THEN '{O}' ELSE '{A,R}' END;
    -- From PostgreSQL 19 on, subscriptions also have sequences, which make no events.
    subscribed CONSTANT pg_subscription_rel[] := ARRAY(SELECT r FROM pg_subscription_rel AS r
                                                        WHERE srrelid NOT IN (SELECT seqrelid FROM pg_sequence));
    copying text := (SELECT min(srrelid::regclass::text) FROM unnest(subscribed) WHERE srsubstate <> 'r');
    applies_early name := (SELECT min(subname::text) FROM pg_subscription
                            WHERE oid IN (SELECT srsubid FROM unnest(subscribed)) AND (subtwophasestate <> 'd' OR substream::text = 'p'));
    tables regclass[];
    busy regclass;
    is_waiting boolean;
    target regclass;
    trigger_name name;
    subscription record;
    gap text;
BEGIN
    IF enabled IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'argument "enabled" must not be null', HINT = 'Pass true or false.';
    END IF;
    IF enabled AND outbox.skips_failed_commits() THEN
        RAISE feature_not_supported USING
              MESSAGE = format('PostgreSQL %s can lose replicated transactions', split_part(current_setting('server_version'), ' ', 1)),
              DETAIL = 'If a rule fails at commit, the subscription skips the transaction instead of retrying it.',
              HINT = 'Update this server to the latest minor release of PostgreSQL 16.';
    END IF;
    -- Rules lock ordering keys, which the source does not. The apply worker would wait forever for such a lock of a transaction
    -- whose commit it has yet to read.
    IF enabled AND applies_early IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING
              MESSAGE = format('subscription "%s" applies transactions before they have committed', applies_early),
              HINT = 'Give it streaming = on instead of parallel, and turn two_phase off. Before PostgreSQL 18 that needs a new subscription, '
                     'which misses what the old one has not applied, so stop the writes at the source meanwhile.';
    END IF;
    -- An initial copy would make an event for every row. Later copies are meant to, so that a new table loses no change.
    IF enabled AND NOT (SELECT captures_replicated FROM outbox.installation) THEN
        IF cardinality(subscribed) = 0 THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = 'no subscription replicates a table into this database',
                  HINT = 'Run CREATE SUBSCRIPTION first, with a publication that has tables.';
        ELSIF copying IS NOT NULL THEN
            RAISE object_not_in_prerequisite_state USING MESSAGE = format('the initial copy of table %s has not finished', copying),
                  DETAIL = coalesce((SELECT 'The last error was: ' || detail
                                       FROM (SELECT srsubid, array_agg(srrelid) FROM unnest(subscribed)
                                              WHERE srsubstate <> 'r' GROUP BY 1) AS unfinished (subid, relids),
                                            outbox.subscription_findings(subid)
                                      WHERE finding = 'error' AND (relid = 0 OR relid = ANY (relids)) LIMIT 1), 'No error has occurred.'),
                  HINT = 'Call the function again when srsubstate is "r" in all rows of pg_subscription_rel.';
        END IF;
    END IF;
    UPDATE outbox.installation SET captures_replicated = enabled;

    -- This may wait for the source, so it comes before the locks.
    FOR subscription IN SELECT subid, subname FROM outbox.captured_subscriptions() WHERE enabled LOOP
        IF NOT outbox.compare_with_source(subscription.subid) THEN
            RAISE WARNING 'could not compare the rules with the publications of subscription "%"', subscription.subname
                  USING HINT = 'Call outbox.health() when the source is available.';
        END IF;
    END LOOP;

    -- The apply worker locks tables in any order. To avoid a deadlock, this waits for a lock only while it holds no other.
    tables := ARRAY(SELECT DISTINCT tgrelid FROM pg_trigger WHERE tgfoid = ANY (functions) AND tgenabled = ANY (other_modes));
    busy := tables[1];
    WHILE busy IS NOT NULL LOOP
        BEGIN
            is_waiting := true;
            EXECUTE format('LOCK ONLY %s IN SHARE ROW EXCLUSIVE MODE', busy);
            is_waiting := false;
            FOREACH busy IN ARRAY tables LOOP
                EXECUTE format('LOCK ONLY %s IN SHARE ROW EXCLUSIVE MODE NOWAIT', busy);
            END LOOP;
            busy := NULL;
        EXCEPTION WHEN lock_not_available THEN
            IF is_waiting THEN
                RAISE;      -- the caller's lock_timeout
            END IF;
        END;
    END LOOP;

    FOR target, trigger_name IN SELECT tgrelid, tgname FROM pg_trigger
                                 WHERE tgfoid = ANY (functions) AND tgenabled = ANY (other_modes) LOOP
        -- The users' event triggers expect the session's search_path, which must not apply to another role.
        EXECUTE format('%s ALTER TABLE ONLY %s ENABLE %s TRIGGER %I; SET LOCAL search_path = pg_catalog, pg_temp',
                       CASE WHEN current_user = session_user THEN 'SET LOCAL search_path TO DEFAULT;' END,
                       target, CASE WHEN enabled THEN 'ALWAYS' END, trigger_name);
    END LOOP;

    -- A publication may be narrow on purpose, so these are no errors.
    FOR gap IN SELECT detail FROM (SELECT * FROM outbox.mismatch_problems() UNION ALL SELECT * FROM outbox.unreplicated_problems()) AS p
                WHERE enabled LOOP
        RAISE WARNING '%', gap USING HINT = 'Events may be missing or wrong. Make the publication, the tables and the rules agree.';
    END LOOP;
    RETURN cardinality(tables);
END
$$;
COMMENT ON FUNCTION outbox.capture_replicated IS
    'Makes all present and future rules capture the changes that subscriptions apply, or with false ends that. Returns the number '
    'of tables whose triggers it has changed. Warns of what the rules need but the publications lack. Errors: '
    'object_not_in_prerequisite_state until the initial copy has finished, and for a subscription with two_phase or parallel '
    'streaming; feature_not_supported on PostgreSQL 16.0 to 16.4.';

CREATE OR REPLACE FUNCTION outbox.subscription_findings(subid oid) RETURNS TABLE (finding text, relid oid, since timestamptz, detail text)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_subscription_findings';
COMMENT ON FUNCTION outbox.subscription_findings IS
    'Internal. Returns the errors of the apply worker (relid 0) and of table copies since their last commit, the delay of the '
    'changes, and how the source differs from this server. It asks the source every 10 seconds.';

CREATE OR REPLACE FUNCTION outbox.compare_with_source(subid oid) RETURNS boolean
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_compare_with_source';
COMMENT ON FUNCTION outbox.compare_with_source IS
    'Internal. Asks the source now, for outbox.subscription_findings(). Returns false if the comparison is incomplete.';

CREATE OR REPLACE FUNCTION outbox.is_source_rewound(subid oid, connected_at timestamptz) RETURNS boolean
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_is_source_rewound';
COMMENT ON FUNCTION outbox.is_source_rewound IS
    'Internal. Whether the source was found behind the subscription since this server started. It asks the source, unless that has '
    'answered since connected_at.';
