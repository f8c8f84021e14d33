
-- The state of each event at a relay.

CREATE OR REPLACE FUNCTION outbox.state_of(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS text
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_state_of';
COMMENT ON FUNCTION outbox.state_of IS
    'Internal. Returns the state of an event at its lane: unclaimed, claimed or processed, which includes parked and dead '
    'events. Null if the event is from before the relay''s start.';

CREATE OR REPLACE FUNCTION outbox.claimed_at(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS timestamptz
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_claimed_at';
COMMENT ON FUNCTION outbox.claimed_at IS 'Internal. Returns when the lane claimed the event. Null unless it is claimed now.';

CREATE OR REPLACE FUNCTION outbox.claim_count(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS integer
    LANGUAGE c STABLE STRICT PARALLEL SAFE
    AS 'MODULE_PATHNAME', 'outbox_claim_count';
COMMENT ON FUNCTION outbox.claim_count IS
    'Internal. Returns how often the lane has claimed the event. A lost connection or outbox.reclaim() adds one. Null unless it '
    'is claimed now.';

CREATE OR REPLACE FUNCTION outbox.processed_at(relay_id integer, lane smallint, id bigint, xid xid8) RETURNS timestamptz
    LANGUAGE c STABLE STRICT PARALLEL SAFE COST 1000
    AS 'MODULE_PATHNAME', 'outbox_processed_at';
COMMENT ON FUNCTION outbox.processed_at IS
    'Internal. Returns when the lane recorded the event as settled. Null if it has not, or if that record is truncated.';

-- The query has one row for each event and no join, so that the log's indexes can answer WHERE id and ORDER BY id.
CREATE OR REPLACE FUNCTION outbox.events(relay text) RETURNS TABLE (
    id              bigint,
    event_id        uuid,
    event_type      text,
    entity_type     text,
    entity_id       text,
    payload         json,
    workspace_id    text,
    project_id      text,
    initiator_id    text,
    initiator_type  text,
    created_at      timestamptz,
    claimed_at      timestamptz,
    processed_at    timestamptz,
    claim_count     integer,
    state           text
)
    LANGUAGE sql STABLE PARALLEL SAFE
BEGIN ATOMIC
    SELECT e.id, e.event_id, e.event_type, e.entity_type, e.entity_id, e.payload, e.workspace_id, e.project_id,
           e.initiator_id, e.initiator_type, e.created_at, e.claimed_at, e.processed_at, e.claim_count, e.state
      FROM (SELECT l.id, l.event_id, l.event_type, l.entity_type, l.entity_id, l.payload, l.workspace_id, l.project_id,
                   l.initiator_id, l.initiator_type, l.created_at,
                   outbox.claimed_at(l.relay_id, l.lane, l.id, l.xid) AS claimed_at,
                   outbox.processed_at(l.relay_id, l.lane, l.id, l.xid) AS processed_at,
                   outbox.claim_count(l.relay_id, l.lane, l.id, l.xid) AS claim_count,
                   CASE WHEN NOT EXISTS (SELECT FROM outbox.parked AS p WHERE p.relay_id = l.relay_id AND p.id = l.id)
                        THEN outbox.state_of(l.relay_id, l.lane, l.id, l.xid) END AS state
              FROM (SELECT r.*, outbox.lane_of(r.relay_id, r.id, r.event_type, r.entity_type, r.entity_id,
                                               r.ordering_key, r.initiator_type) AS lane
                      FROM (SELECT *, (SELECT outbox.find_relay(events.relay)) AS relay_id FROM outbox.event) AS r) AS l
            UNION ALL
            SELECT p.id, p.event_id, p.event_type, p.entity_type, p.entity_id, p.payload, p.workspace_id, p.project_id,
                   p.initiator_id, p.initiator_type, p.created_at, p.parked_at, NULL, p.attempts,
                   CASE p.relay_id WHEN (SELECT outbox.find_relay(events.relay)) THEN p.state END
              FROM outbox.parked AS p) AS e
     WHERE e.state IS NOT NULL;
END;
COMMENT ON FUNCTION outbox.events IS
    'Returns the columns of the view outbox.outbox for any relay. It has the events since the relay''s start that pass its '
    'filter. Errors: undefined_object.';

CREATE OR REPLACE VIEW outbox.outbox AS SELECT * FROM outbox.events('default');
COMMENT ON VIEW outbox.outbox IS
    'The events of the log with their state at the relay "default", in the form of a classic outbox table.';
COMMENT ON COLUMN outbox.outbox.claimed_at IS
    'When the relay claimed the event, or when it parked a parked or dead one. Null in other states.';
COMMENT ON COLUMN outbox.outbox.processed_at IS
    'When the relay recorded the event as delivered or discarded. If the event was parked before that, when it was parked. Null '
    'in other states, and once that record is truncated.';
COMMENT ON COLUMN outbox.outbox.claim_count IS
    'How often a claimed event has been claimed, or how often a parked or dead one was refused. Null in other states.';
COMMENT ON COLUMN outbox.outbox.state IS
    'unclaimed: waiting in the log. claimed: read by the relay. processed: delivered or discarded. parked: waiting for a retry. '
    'dead: waiting to be resent or discarded.';

CREATE OR REPLACE FUNCTION outbox.trace(
    event_id            uuid,
    OUT relay           text,
    OUT lane            smallint,
    OUT state           text,
    OUT since           timestamptz,
    OUT detail          text,
    OUT attempts        integer,
    OUT next_attempt_at timestamptz,
    OUT last_error      text,
    OUT claimed_at      timestamptz,
    OUT processed_at    timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET datestyle = 'ISO'
    AS 'MODULE_PATHNAME', 'outbox_trace';
COMMENT ON FUNCTION outbox.trace IS
    'Returns the state of an event at each relay, and what it waits for. The relay is null if none has the event, which is then '
    'uncommitted, unknown or gone from the log.';

CREATE OR REPLACE FUNCTION outbox.verify(
    relay          text,
    since          timestamptz DEFAULT NULL,
    until          timestamptz DEFAULT NULL,
    OUT event_type text,
    OUT captured   bigint,
    OUT settled    bigint,
    OUT pending    bigint,
    OUT parked     bigint,
    OUT dead       bigint,
    OUT problem    text
) RETURNS SETOF record
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_verify';
COMMENT ON FUNCTION outbox.verify IS
    'Checks for each event type that captured = settled + pending + parked + dead, in whole minutes between since and until. '
    'problem is null if the counts agree. Errors: undefined_object, null_value_not_allowed.';
