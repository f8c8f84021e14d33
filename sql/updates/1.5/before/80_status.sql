
ALTER TABLE outbox.relay ADD lost_at timestamptz;
COMMENT ON COLUMN outbox.relay.lost_at IS 'When it last lost events to max_retained. That is a problem until it is resumed.';

CREATE TYPE outbox.status AS (kind text, name text, lane smallint, severity text, condition text, problem text, since timestamptz,
                              oldest_pending timestamptz, backlog bigint, is_critical boolean, detail text);
COMMENT ON TYPE outbox.status IS
    'Internal. A row of outbox.destination_status(). The condition is losing, stalled, late, retrying, paused or working, and '
    'problem is its cause. With the severity ok, outbox.problems() does not report it yet.';
