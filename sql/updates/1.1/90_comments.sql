COMMENT ON FUNCTION outbox.declare_queue(text, text, jsonb) IS
    'Declares a durable queue and its dead-letter queue on the relay''s broker. Takes effect immediately and is idempotent. See docs/reference/functions.md.';
COMMENT ON FUNCTION outbox.stats() IS
    'Returns the state and counters of each relay and lane. See docs/reference/functions.md.';
COMMENT ON FUNCTION outbox.problems(interval) IS
    'Returns the current problems, with severity failing or degraded. See docs/how-to/monitoring.md.';
