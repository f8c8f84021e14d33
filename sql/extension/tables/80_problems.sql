
-- Monitoring.

CREATE TYPE outbox.problem AS (severity text, problem text, relay text, lane smallint, detail text);
COMMENT ON TYPE outbox.problem IS 'A row of outbox.problems().';

CREATE TYPE outbox.status AS (kind text, name text, lane smallint, severity text, condition text, problem text, since timestamptz,
                              oldest_pending timestamptz, backlog bigint, is_critical boolean, detail text);
COMMENT ON TYPE outbox.status IS
    'Internal. A row of outbox.destination_status(). The condition is losing, stalled, late, retrying, paused or working, and '
    'problem is its cause. With the severity ok, outbox.problems() does not report it yet.';

CREATE TABLE outbox.rewound_source (
    subid      oid         PRIMARY KEY,
    noticed_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE outbox.rewound_source IS
    'Internal. The subscriptions whose source was found behind the position that they had applied. A row stays until its '
    'subscription is dropped.';
