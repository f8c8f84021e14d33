
-- Following an event, an entity or a row to all destinations.

CREATE OR REPLACE FUNCTION outbox.note_filter_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest('{entities, event_types, initiator_types, workspace_id, project_id}'::text[]) AS key
                WHERE new.options -> key IS DISTINCT FROM old.options -> key) THEN
        new.filter_changed_at := clock_timestamp();
    END IF;
    RETURN new;
END
$$;
COMMENT ON FUNCTION outbox.note_filter_change IS 'Internal. Sets filter_changed_at of a relay or webhook, for traces.';

-- Neither a delivered nor a filtered event leaves a record, so only the current filter can tell them apart.
CREATE OR REPLACE FUNCTION outbox.filter_caveat(state text, id bigint, filter_changed_at timestamptz) RETURNS text
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'the filter has changed since this event, so it may have been delivered or left out'
     WHERE state IN ('processed', 'left out') AND to_timestamp(id / 1000000.0) < filter_changed_at
$$;
COMMENT ON FUNCTION outbox.filter_caveat IS 'Internal. Returns the detail of a trace whose state follows from a newer filter, or else null.';

-- A webhook records only the events that it has not delivered. Any other event that it subscribes to is therefore as far
-- as the relay for webhooks has got with it, which the caller passes as `queuing`.
-- The library decides the same, in src/relay/message/tenancy.cpp.
CREATE OR REPLACE FUNCTION outbox.type_for_tenant(options jsonb, event_type text, workspace_id text, project_id text, headers jsonb)
    RETURNS text LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN count(*) = 0 THEN event_type
                WHEN bool_and(coalesce(headers ->> 'outbox-tenants' IN (kind, 'both'), false))
                THEN CASE WHEN NOT headers ? 'outbox-partial' OR (options ->> 'mirror')::boolean THEN event_type END
                WHEN bool_or(headers ->> 'outbox-moved' IN (kind, 'both') OR headers ->> 'outbox-moved-on' IN (kind, 'both'))
                     AND bool_and(own IS NOT DISTINCT FROM headers ->> format('outbox-former-%s-id', kind))
                THEN headers ->> 'outbox-former-event-type'
                WHEN bool_or(headers ->> 'outbox-moved-on' IN (kind, 'both')) THEN NULL
                WHEN bool_and(own IS NOT DISTINCT FROM of_event)
                THEN coalesce(min(headers ->> 'outbox-arrival-event-type') FILTER (WHERE headers ->> 'outbox-moved' IN (kind, 'both')),
                              event_type) END
      FROM (VALUES ('workspace', options ->> 'workspace_id', workspace_id),
                   ('project', options ->> 'project_id', project_id)) AS tenant (kind, own, of_event)
     WHERE own IS NOT NULL
$$;
COMMENT ON FUNCTION outbox.type_for_tenant IS
    'Internal. Returns the type with which a webhook gets an event, or null if the event is not for its tenant.';

CREATE OR REPLACE FUNCTION outbox.trace_webhooks(event_id uuid, id bigint, queuing text, queuing_detail text)
    RETURNS TABLE (name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    -- The part of a transformed event that is furthest from done stands for the others. A delivery's id is never below its event's.
    WITH unfinished AS (
        SELECT DISTINCT ON (webhook_id) webhook_id, message_id, dead, died_at, queued_at, attempts, next_attempt_at, last_error
          FROM outbox.webhook_delivery AS d
         WHERE dead AND d.message_id = $1 OR dead AND d.event_id = $1 OR NOT dead AND d.id >= coalesce($2, 0) AND $1 IN (d.message_id, d.event_id)
         ORDER BY webhook_id, dead DESC, d.id
    ), unsent AS (
        SELECT DISTINCT ON (webhook_id) *
          FROM (SELECT webhook_id, 'parked', queued_at
                  FROM outbox.webhook_deferred, coalesce($2, outbox.event_number($1)) AS number
                 WHERE number BETWEEN lowest_id AND highest_id AND number = ANY (ids)
                UNION ALL
                SELECT u.* FROM (SELECT $2 UNION SELECT outbox.event_number($1)) AS n (number), outbox.undelivered_at(number) AS u
               ) AS found (webhook_id, state, since)
         WHERE webhook_id NOT IN (SELECT webhook_id FROM unfinished)
    )
    SELECT w.name, u.state, u.since,
           CASE u.state WHEN 'parked' THEN outbox.webhook_waits_for(w.state, 'its turn') END,
           CASE u.state WHEN 'parked' THEN 0 END, NULL::timestamptz, NULL
      FROM unsent AS u JOIN outbox.webhooks AS w USING (webhook_id)
    UNION ALL
    SELECT w.name, CASE WHEN d.dead THEN 'dead' ELSE 'parked' END, CASE WHEN d.dead THEN d.died_at ELSE d.queued_at END,
           CASE WHEN NOT d.dead THEN outbox.webhook_waits_for(w.state, CASE WHEN d.next_attempt_at IS NULL THEN 'an earlier event of its key'
                                                                            WHEN d.attempts > 0 OR w.backoff_until IS NOT NULL THEN 'its next attempt'
                                                                            ELSE 'its turn' END) END,
           d.attempts,
           CASE WHEN d.next_attempt_at IS NOT NULL AND w.state IN ('active', 'failing') THEN greatest(d.next_attempt_at, w.backoff_until) END,
           coalesce(CASE WHEN d.dead THEN d.last_error END, (SELECT error FROM outbox.webhook_attempt AS a
                                    WHERE (a.webhook_id, a.message_id) = (d.webhook_id, d.message_id) ORDER BY finished_at DESC LIMIT 1),
                    CASE WHEN w.state IN ('failing', 'disabled') THEN w.last_error END)
      FROM unfinished AS d JOIN outbox.webhooks AS w USING (webhook_id)
    UNION ALL
    SELECT w.name, CASE WHEN NOT passes THEN 'left out' ELSE $3 END, NULL,
           CASE WHEN caveat IS NOT NULL THEN caveat
                WHEN NOT passes THEN 'the webhook''s filter does not let it through'
                WHEN $3 <> 'processed' THEN $4
                WHEN EXISTS (SELECT FROM outbox.undelivered
                              WHERE destination_id = w.webhook_id AND ids = '{}' AND highest_id >= e.id AND since >= e.created_at)
                THEN 'the webhook has dropped events, and this may be one of them'
                WHEN w.options ? 'transform' THEN 'it was delivered, or the webhook''s transform has skipped it' END,
           NULL, NULL, NULL
      FROM outbox.event AS e
      JOIN outbox.webhooks AS w ON coalesce(e.headers ->> 'outbox-to-webhook' = w.webhook_id::text, w.webhook_id < e.id)
      JOIN LATERAL outbox.type_for_tenant(w.options, e.event_type, e.workspace_id, e.project_id, e.headers) AS seen_type ON seen_type IS NOT NULL
     CROSS JOIN LATERAL (SELECT e.event_type = 'outbox.webhook.ping' AND e.headers ? 'outbox-to-webhook'
                                OR outbox.passes_webhook_filter(w.options, seen_type, e.entity_type, e.initiator_type)) AS f (passes)
     CROSS JOIN LATERAL outbox.filter_caveat($3, $2, (SELECT filter_changed_at FROM outbox.webhook WHERE webhook_id = w.webhook_id)) AS caveat
     WHERE e.id = $2 AND e.event_id = $1 AND $3 IS NOT NULL AND w.webhook_id NOT IN (SELECT webhook_id FROM unfinished UNION ALL SELECT webhook_id FROM unsent)
$$;
COMMENT ON FUNCTION outbox.trace_webhooks IS 'Internal. The part of outbox.trace_event() that concerns webhooks.';

CREATE OR REPLACE FUNCTION outbox.trace_relays(event_id uuid, event_number bigint)
    RETURNS TABLE (relay text, lane smallint, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz,
                   last_error text, claimed_at timestamptz, processed_at timestamptz)
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp SET datestyle = 'ISO'
    AS 'MODULE_PATHNAME', 'outbox_trace_relays';
COMMENT ON FUNCTION outbox.trace_relays IS 'Internal. Returns outbox.trace() for an event whose id is known.';

CREATE OR REPLACE FUNCTION outbox.trace_original(event_id uuid, event_number bigint)
    RETURNS TABLE (kind text, name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
    undecided CONSTANT text := 'a call of outbox.resend() or outbox.discard_dead()';
    in_log boolean;
    only_relay text;
    step record;
    queuing text;
    queuing_detail text;
BEGIN
    -- A ping or the event of a backfill is addressed to one relay, and the others pass over it.
    SELECT true, headers ->> 'outbox-to-relay' INTO in_log, only_relay FROM outbox.event AS e WHERE e.id = event_number AND e.event_id = $1;
    FOR step IN SELECT t.*, r.relay_id, r.options, r.filter_changed_at, u.since AS discarded_at
                  FROM outbox.trace_relays($1, $2) WITH ORDINALITY AS t LEFT JOIN outbox.relay AS r ON r.name = t.relay
                  LEFT JOIN outbox.undelivered_at(event_number) AS u ON u.destination_id = r.relay_id AND t.state = 'processed'
                 WHERE coalesce(only_relay = r.relay_id::text, true) ORDER BY t.ordinality
    LOOP
        IF step.discarded_at IS NOT NULL THEN
            SELECT 'discarded', step.discarded_at, NULL INTO step.state, step.since, step.detail;
        END IF;
        -- An event that was skipped in the relay for webhooks has reached none of them, and is a dead letter of that relay.
        IF outbox.relay_kind(step.options) = 'webhooks'
           AND NOT EXISTS (SELECT FROM outbox.parked AS p WHERE (p.relay_id, p.id) = (step.relay_id, event_number)) THEN
            -- If any webhook has a delivery, the event was queued for all of them.
            queuing := CASE WHEN step.state IN ('parked', 'dead') THEN 'processed' ELSE step.state END;
            queuing_detail := step.detail;
        ELSIF NOT outbox.is_dormant(step.relay_id) THEN
            -- outbox.trace() omits the message of a handler's error unless the caller can read the log.
            RETURN QUERY
            SELECT CASE WHEN step.relay IS NOT NULL THEN 'relay' END, step.relay, step.state, step.since,
                   CASE step.state WHEN 'dead' THEN undecided
                                   ELSE coalesce(outbox.filter_caveat(step.state, event_number, step.filter_changed_at), step.detail) END,
                   step.attempts, step.next_attempt_at,
                   coalesce((SELECT p.last_error FROM outbox.parked AS p WHERE (p.relay_id, p.id, p.event_id) = (step.relay_id, event_number, $1)), step.last_error);
        END IF;
    END LOOP;

    -- This statement has a later snapshot, so it sees the deliveries of an event that was found queued above.
    RETURN QUERY
    SELECT kind, name, state, since, CASE state WHEN 'dead' THEN undecided ELSE detail END, attempts, next_attempt_at, last_error
      FROM (SELECT 'webhook' AS kind, * FROM outbox.trace_webhooks($1, CASE WHEN in_log OR EXISTS (SELECT FROM outbox.overflow_chunk_of(event_number))
                                                                             THEN event_number END, queuing, queuing_detail)
            UNION ALL
            SELECT 'inbox', i.name, coalesce(p.state, CASE WHEN s.discarded_at IS NULL THEN 'processed' ELSE 'discarded' END),
                   coalesce(p.failed_at, p.parked_at, s.discarded_at, s.seen_at),
                   CASE WHEN p.next_attempt_at IS NOT NULL THEN 'its next attempt' WHEN p.state = 'parked' THEN 'an earlier event of its key' END,
                   p.attempts, p.next_attempt_at, p.last_error
              FROM (SELECT * FROM outbox.inbox_seen WHERE message_id IN ($1::text, upper($1::text))) AS s
              FULL JOIN (SELECT * FROM outbox.inbox_parked WHERE coalesce(message_id, '#' || id::text) IN ($1::text, upper($1::text))) AS p
                   USING (inbox_id)
              JOIN outbox.inbox AS i USING (inbox_id)) AS others
     ORDER BY kind DESC, name;
END
$$;
COMMENT ON FUNCTION outbox.trace_original IS 'Internal. Returns outbox.trace_destinations() without regard to outbox.trace_replays().';

-- A copy that its receiver has given up too has no state. Without fresh IDs, a webhook records that under the id of the original.
CREATE OR REPLACE FUNCTION outbox.state_of_copy(copy outbox.event, relay_id integer, webhook_id bigint) RETURNS text
    LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT state FROM outbox.parked AS p WHERE (p.relay_id, p.id) = ($2, copy.id)),
                    (SELECT min(CASE WHEN dead THEN 'dead' ELSE 'parked' END) FROM outbox.webhook_delivery AS d
                      WHERE d.webhook_id = $3 AND d.id >= copy.id AND message IN (d.message_id, d.event_id)),
                    (SELECT 'parked' FROM outbox.webhook_deferred AS d
                      WHERE d.webhook_id = $3 AND lowest_id <= copy.id AND copy.id = ANY (ids) LIMIT 1),
                    outbox.state_of($2, outbox.lane_of($2, copy.id, copy.event_type, copy.entity_type, copy.entity_id, copy.ordering_key,
                                                       copy.initiator_type), copy.id, copy.xid))
      FROM coalesce((copy.headers ->> 'outbox-message-id')::uuid, copy.event_id) AS message
     WHERE NOT EXISTS (SELECT FROM outbox.undelivered_at(copy.id) WHERE destination_id IN ($2, $3))
       AND NOT EXISTS (SELECT FROM outbox.undelivered_at(outbox.event_number(message))
                        WHERE destination_id = $3 AND since > to_timestamp(copy.id / 1000000.0))
$$;
COMMENT ON FUNCTION outbox.state_of_copy IS 'Internal. Returns the state of a replayed copy at the relay or webhook of its job.';

-- No index leads from an event to its copies. So the log is read only if a destination has given the event up, and only from the
-- start of the first replay that may have it. An inbox handles a copy only if that has a fresh ID.
CREATE OR REPLACE FUNCTION outbox.trace_replays(event_id uuid, event_number bigint)
    RETURNS TABLE (kind text, name text, given_up_as text, given_up_at timestamptz, job_id bigint, state text)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_column
DECLARE
    first_id CONSTANT bigint := (SELECT extract(epoch FROM min(started_at)) * 1000000 FROM outbox.job
                                  WHERE CASE WHEN target IS NULL THEN scan_last::bigint >= event_number END);
BEGIN
    IF first_id IS NULL THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH copies AS MATERIALIZED (
        SELECT e AS copy, e.id, e.headers ->> 'outbox-message-id' AS fresh_id, job_id, relay_id, webhook_id
          FROM outbox.event AS e JOIN outbox.job ON job_id::text = e.headers ->> 'outbox-replay'
         WHERE e.id >= first_id AND e.headers ->> 'outbox-original-id' = event_number::text
    ), given_up AS MATERIALIZED (
        SELECT CASE WHEN w.name IS NULL THEN 'relay' ELSE 'webhook' END AS kind, coalesce(w.name, r.name) AS name, u.*
          FROM outbox.undelivered_at(event_number) AS u
          LEFT JOIN outbox.relay AS r ON relay_id = destination_id LEFT JOIN outbox.webhook AS w ON webhook_id = destination_id
        UNION ALL
        SELECT 'inbox', i.name, inbox_id, 'discarded', discarded_at FROM outbox.inbox_seen JOIN outbox.inbox AS i USING (inbox_id)
         WHERE message_id IN ($1::text, upper($1::text)) AND discarded_at IS NOT NULL
    )
    SELECT g.kind, g.name, g.state, g.since, latest.*
      FROM given_up AS g, LATERAL (
           SELECT c.job_id, s.state FROM copies AS c, LATERAL (
                  SELECT outbox.state_of_copy(copy, relay_id, webhook_id) WHERE coalesce(webhook_id, relay_id) = g.destination_id
                  UNION ALL
                  SELECT coalesce((SELECT p.state FROM outbox.inbox_parked AS p WHERE (inbox_id, message_id) = (g.destination_id, fresh_id) LIMIT 1),
                                  (SELECT 'processed' FROM outbox.inbox_seen
                                    WHERE (inbox_id, message_id) = (g.destination_id, fresh_id) AND discarded_at IS NULL))
                   WHERE g.kind = 'inbox') AS s (state)
            WHERE s.state IS NOT NULL ORDER BY c.id DESC LIMIT 1) AS latest;
END
$$;
COMMENT ON FUNCTION outbox.trace_replays IS
    'Internal. Returns the state of the latest replayed copy of an event, at each destination that has given the event up.';

CREATE OR REPLACE FUNCTION outbox.trace_destinations(event_id uuid, event_number bigint)
    RETURNS TABLE (kind text, name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE sql STRICT SET search_path = pg_catalog, pg_temp AS $$
    SELECT kind, name, coalesce(r.state, t.state), CASE WHEN stands THEN t.since END,
           nullif(concat_ws('; ', CASE WHEN stands THEN t.detail END,
                            'it was ' || given_up_as || ' at ' || date_trunc('second', given_up_at) || ', and job ' || job_id || ' has replayed it'), ''),
           attempts, next_attempt_at, last_error
      FROM outbox.trace_original($1, $2) WITH ORDINALITY AS t LEFT JOIN outbox.trace_replays($1, $2) AS r USING (kind, name),
           coalesce(r.state = t.state, true) AS stands
     ORDER BY t.ordinality
$$;
COMMENT ON FUNCTION outbox.trace_destinations IS 'Internal. Returns outbox.trace_event() for an event whose id is known.';

-- A parked event is found even if its UUID was not recorded.
CREATE OR REPLACE FUNCTION outbox.trace_event(event_id uuid)
    RETURNS TABLE (kind text, name text, state text, since timestamptz, detail text, attempts integer, next_attempt_at timestamptz, last_error text)
    LANGUAGE sql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT * FROM outbox.trace_destinations($1, coalesce(
        (SELECT min(id + 0) FROM outbox.parked AS p WHERE p.event_id::text = $1::text AND headers ? 'outbox-replay' IS NOT TRUE), outbox.event_number($1)))
$$;
COMMENT ON FUNCTION outbox.trace_event IS
    'Returns the state of an event at each relay, at each webhook of its tenant, and at each inbox that has received it. kind '
    'is null if no relay knows the event.';

CREATE OR REPLACE FUNCTION outbox.trace_entity(entity_type text, entity_id text, since timestamptz DEFAULT NULL, max_events integer DEFAULT 10)
    RETURNS TABLE (event_id uuid, event_type text, created_at timestamptz, kind text, name text, state text, detail text, attempts integer, last_error text)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
DECLARE
    -- The log has an index on id, which is a clock in microseconds.
    first_id CONSTANT bigint := extract(epoch FROM least(greatest(since, 'epoch'), clock_timestamp())) * 1000000;
BEGIN
    IF $1 IS NULL OR $2 IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'entity_type and entity_id must not be null', HINT = 'Give both as the events have them.';
    END IF;
    IF max_events BETWEEN 1 AND 1000 IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'max_events must be from 1 to 1000', HINT = 'Query outbox.event for a longer history.';
    END IF;
    PERFORM outbox.warn_of_other_nodes();
    RETURN QUERY
    WITH found AS (
        -- Parked events outlive the log, and so do those that webhooks need.
        (SELECT id, event_id, event_type, created_at, false AS is_copy FROM outbox.event
          WHERE entity_type = $1 AND entity_id = $2 AND id >= first_id AND headers ? 'outbox-replay' IS NOT TRUE
          ORDER BY id DESC LIMIT max_events)
        UNION
        SELECT e.id, event_id, event_type, created_at, headers ? 'outbox-replay' IS TRUE FROM outbox.webhook_overflow, unnest(events) AS e
         WHERE highest_id >= first_id AND entity_type = $1 AND entity_id = $2 AND e.id >= first_id
        UNION
        SELECT id, event_id, event_type, created_at, headers ? 'outbox-replay' IS TRUE FROM outbox.parked
         WHERE entity_type = $1 AND entity_id = $2 AND id >= first_id
    ), latest AS MATERIALIZED (
        -- A replayed copy has the event_id of its original, and appears only in its place.
        SELECT * FROM (SELECT *, min(id) OVER (PARTITION BY event_id) AS lowest_id FROM found) AS numbered
         WHERE NOT is_copy OR id = lowest_id ORDER BY id DESC LIMIT max_events
    )
    SELECT e.event_id, e.event_type, e.created_at, t.kind, t.name, coalesce(t.state, 'left out'),
           CASE WHEN t.state IS NULL THEN 'no destination takes it' ELSE t.detail END, t.attempts, t.last_error
      FROM latest AS e LEFT JOIN LATERAL outbox.trace_destinations(e.event_id, e.id) WITH ORDINALITY AS t ON true
     ORDER BY e.id, t.ordinality;
    RETURN QUERY
    SELECT s.event_id, s.event_type, s.first_scheduled_at, NULL, NULL, 'scheduled', format('its time, %s', s.deliver_at), NULL::integer, NULL
      FROM outbox.scheduled_event AS s WHERE s.entity_type = $1 AND s.entity_id = $2 ORDER BY s.deliver_at, s.number LIMIT max_events;
END
$$;
COMMENT ON FUNCTION outbox.trace_entity IS
    'Returns outbox.trace_event() for the latest events of an entity, oldest first, and then its scheduled events. It scans the log '
    'back to since. Errors: invalid_parameter_value, null_value_not_allowed.';

-- The key is never cast to the type of its column, which could run a user's code with the rights of this function.
CREATE OR REPLACE FUNCTION outbox.trace_row(target regclass, key text, since timestamptz DEFAULT NULL, max_events integer DEFAULT 10)
    RETURNS TABLE (event_id uuid, event_type text, created_at timestamptz, kind text, name text, state text, detail text, attempts integer, last_error text)
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    entity text;
    columns text[];
    is_uuid boolean[];
    given jsonb;
BEGIN
    IF target IS NULL OR key IS NULL THEN
        RAISE null_value_not_allowed USING MESSAGE = 'target and key must not be null', HINT = 'Give a tracked table and the key of a row.';
    END IF;
    -- A trigger that was written manually may leave the entity and its key to their defaults.
    SELECT coalesce(r.rule ->> 'entity', c.relname), k.names, k.is_uuid INTO entity, columns, is_uuid
      FROM outbox.rules AS r JOIN pg_class AS c ON c.oid = r.target,
           LATERAL (SELECT array_agg(n.name #>> '{}' ORDER BY place), array_agg('uuid'::regtype IN (t.oid, t.typbasetype) ORDER BY place)
                      FROM jsonb_path_query(nullif(r.rule -> 'entity_id', 'null'), '$[*]') WITH ORDINALITY AS n (name, place)
                      LEFT JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attname = n.name #>> '{}'
                      LEFT JOIN pg_type AS t ON t.oid = a.atttypid) AS k (names, is_uuid)
     WHERE r.target = $1 OR r.target IN (SELECT relid FROM pg_partition_ancestors($1))
     LIMIT 1;
    IF NOT FOUND THEN
        RAISE undefined_object USING MESSAGE = format('table %s is not tracked', target),
              HINT = 'For custom events, and those of adopted or formerly tracked tables, use outbox.trace_entity().';
    END IF;

    BEGIN
        IF cardinality(columns) > 1 THEN
            given := key;
            IF jsonb_array_length(given) <> cardinality(columns) THEN
                RAISE invalid_parameter_value;
            END IF;
            SELECT '[' || string_agg(CASE WHEN is_uuid[place] THEN to_jsonb((value #>> '{}')::uuid) ELSE value END::text, ',' ORDER BY place) || ']'
              INTO key FROM jsonb_array_elements(given) WITH ORDINALITY AS e (value, place);
        ELSIF is_uuid[1] THEN
            key := key::uuid;
        END IF;
    EXCEPTION WHEN data_exception THEN
        RAISE invalid_parameter_value USING MESSAGE = format('invalid key for table %s: %s', target, left(key, 100)),
              HINT = CASE cardinality(columns) WHEN 1 THEN format('Give the UUID in column "%s".', columns[1])
                          ELSE format('Give a JSON array with the values of the columns %s.', to_jsonb(columns)) END;
    END;
    RETURN QUERY SELECT * FROM outbox.trace_entity(entity, key, since, max_events);
END
$$;
COMMENT ON FUNCTION outbox.trace_row IS
    'Returns outbox.trace_entity() for a row of a tracked table. A composite key is a JSON array. Errors: undefined_object, '
    'invalid_parameter_value.';
