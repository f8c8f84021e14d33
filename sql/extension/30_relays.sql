
-- Relays and their lanes.

CREATE OR REPLACE FUNCTION outbox.check_server_options(options text[], catalog oid) RETURNS void
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_check_server_options';
COMMENT ON FUNCTION outbox.check_server_options IS
    'Internal. Validator of the foreign data wrapper outbox_relay. Errors: invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.guard_handler_role() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_guard_handler_role';
COMMENT ON FUNCTION outbox.guard_handler_role IS
    'Internal. Trigger function: raises insufficient_privilege unless the current user can SET ROLE to the role of the handler.';

CREATE OR REPLACE FUNCTION outbox.relay_kind(options jsonb) RETURNS text
    LANGUAGE sql IMMUTABLE STRICT
    RETURN CASE WHEN options ? 'handler' THEN 'handler' WHEN options ? 'webhooks' THEN 'webhooks'
                WHEN options ? 'consumer' THEN 'consumer' ELSE 'broker' END;
COMMENT ON FUNCTION outbox.relay_kind IS
    'Internal. Returns the kind of the relay that has these options: broker, handler, webhooks or consumer.';

-- A relay that needs outbox_relay.amqp_url does not count as another destination, because it cannot deliver either.
CREATE OR REPLACE FUNCTION outbox.is_dormant(relay_id integer) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.relay AS r WHERE r.relay_id = $1 AND unused AND options = '{}' AND NOT paused)
       AND EXISTS (SELECT FROM outbox.relay WHERE options ?| '{handler, webhooks, server, consumer}')
$$;
COMMENT ON FUNCTION outbox.is_dormant IS
    'Internal. Whether the relay is an unused "default" beside another destination. It then has no worker and holds no events '
    'in the log.';

CREATE OR REPLACE VIEW outbox.default_exchange_users AS
    SELECT name, paused, is_unnamed, lacks_claim, is_unnamed AND lacks_claim AS waits
      FROM outbox.relay JOIN outbox.installation USING (log_id),
           LATERAL (SELECT name = 'default' AND NOT options ? 'exchange',
                           name = 'default' AND log_id NOT IN (TABLE outbox.exchange_claim)) AS d (is_unnamed, lacks_claim)
     WHERE coalesce(options ->> 'exchange' = 'outbox', NOT options ? 'task') AND NOT options ?| '{server, handler, webhooks, consumer}';
COMMENT ON VIEW outbox.default_exchange_users IS
    'Internal. The relays to the exchange "outbox" at outbox_relay.amqp_url, and whether each waits for outbox.exchange_claim.';

CREATE OR REPLACE FUNCTION outbox.find_relay(relay text) RETURNS integer
    LANGUAGE c STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_find_relay';
COMMENT ON FUNCTION outbox.find_relay IS 'Internal. The relay_id of a relay. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.create_relay(name text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_create_relay';
COMMENT ON FUNCTION outbox.create_relay IS
    'Creates a relay and returns its options. It starts at commit, with the event that the option start selects: now (the '
    'default), beginning or a timestamp. Errors: duplicate_object, invalid_name, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.alter_relay(name text, options jsonb) RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_alter_relay';
COMMENT ON FUNCTION outbox.alter_relay IS
    'Changes the given options of a relay at commit; null resets one. Returns all options that are set. Errors: '
    'undefined_object, invalid_parameter_value.';

CREATE OR REPLACE FUNCTION outbox.drop_relay(name text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_drop_relay';
COMMENT ON FUNCTION outbox.drop_relay IS
    'Removes a relay at commit. It never delivers its pending events, but other relays still get them. Errors: undefined_object, '
    'object_in_use if it has parked or dead events.';

CREATE OR REPLACE FUNCTION outbox.pause_relay(name text, reason text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_pause_relay';
COMMENT ON FUNCTION outbox.pause_relay IS
    'Internal. Pauses a relay at commit. Its lanes wait for outstanding confirms and exit, and events wait in the log.';

-- A row from an old dump has no guarded_at, so only paused_by can tell.
CREATE OR REPLACE FUNCTION outbox.is_paused_by_guard(name text) RETURNS boolean
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM outbox.relay AS r
                    WHERE r.name = $1 AND paused AND coalesce(guarded_at = paused_at, paused_by = 'the migration guard'))
$$;
COMMENT ON FUNCTION outbox.is_paused_by_guard IS 'Internal. Whether the migration guard has paused the relay, and no user has since.';

CREATE OR REPLACE FUNCTION outbox.resume_relay(name text) RETURNS void
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_resume_relay';
COMMENT ON FUNCTION outbox.resume_relay IS
    'Internal. Resumes a relay that was paused manually or by a restore. outbox.relay records who resumed it and when.';

CREATE OR REPLACE FUNCTION outbox.declare_queue(relay text, queue text, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_declare_queue';
COMMENT ON FUNCTION outbox.declare_queue IS
    'Declares a durable queue and its dead-letter queue on the relay''s broker. Takes effect immediately and is idempotent. See '
    'docs/reference/functions.md.';

-- A queue with a TTL says 'expiry' instead of 'dead letters'. The row of its dead-letter queue then shows that it has one.
CREATE OR REPLACE FUNCTION outbox.declared_queues(relay_id integer, watched text) RETURNS SETOF text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH newest AS (SELECT DISTINCT ON (queue) * FROM outbox.declared_queue WHERE relay_id = $1 ORDER BY queue, declared_at DESC)
    SELECT queue FROM newest
     WHERE watched = $2 OR $2 = 'dead letters' AND watched = 'expiry' AND queue || '.dlq' IN (SELECT queue FROM newest)
     ORDER BY queue
$$;
COMMENT ON FUNCTION outbox.declared_queues IS 'Internal. The queues of the relay whose newest row in outbox.declared_queue says so.';

CREATE OR REPLACE FUNCTION outbox.reclaim(older_than interval DEFAULT '5 minutes', relay text DEFAULT NULL) RETURNS bigint
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reclaim';
COMMENT ON FUNCTION outbox.reclaim IS
    'Makes lanes with a claim older than older_than reconnect and reread their unsettled events. A null relay means all. '
    'Returns the number of their claimed events. Errors: undefined_object, null_value_not_allowed.';

CREATE OR REPLACE FUNCTION outbox.lane_of(
    relay_id       integer,
    id             bigint,
    event_type     text,
    entity_type    text,
    entity_id      text,
    ordering_key   text,
    initiator_type text
) RETURNS smallint
    LANGUAGE c STABLE PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_lane_of';
COMMENT ON FUNCTION outbox.lane_of IS
    'Internal. Returns the lane of the relay that delivers such an event. Null if the relay''s filter rejects the event, or if '
    'the relay does not exist.';

CREATE OR REPLACE FUNCTION outbox.lane_of_key(
    lanes          integer,
    id             bigint,
    entity_type    text,
    entity_id      text,
    ordering_key   text
) RETURNS smallint
    LANGUAGE c IMMUTABLE SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_lane_of_key';
COMMENT ON FUNCTION outbox.lane_of_key IS
    'Internal. Returns the lane that delivers such an event, given the number of lanes. It applies no filter.';

CREATE OR REPLACE FUNCTION outbox.unsettled(
    relay          text,
    committed_in   pg_snapshot,
    most           integer DEFAULT 10000,
    OUT event_type text,
    OUT events     bigint
) RETURNS SETOF record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    SET enable_seqscan = off SET enable_bitmapscan = off
    AS 'MODULE_PATHNAME', 'outbox_unsettled';
COMMENT ON FUNCTION outbox.unsettled IS
    'Internal. Counts, by event type, the events in the snapshot that the relay has not settled. It stops counting at the given '
    'limit. Used by outbox.drain_destination().';
