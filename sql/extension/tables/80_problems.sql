
-- Monitoring.

CREATE TYPE outbox.problem AS (severity text, problem text, relay text, lane smallint, detail text);
COMMENT ON TYPE outbox.problem IS 'A row of outbox.problems().';

CREATE TYPE outbox.status AS (kind text, name text, lane smallint, severity text, condition text, problem text, since timestamptz,
                              oldest_pending timestamptz, backlog bigint, is_critical boolean, detail text);
COMMENT ON TYPE outbox.status IS
    'Internal. A row of outbox.destination_status(). The condition is losing, stalled, late, retrying, paused or working, and '
    'problem is its cause. With the severity ok, outbox.problems() does not report it yet.';
