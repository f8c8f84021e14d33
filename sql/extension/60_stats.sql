
-- Statistics and metrics.

CREATE OR REPLACE FUNCTION outbox.stats(
    OUT relay            text,
    OUT lane             smallint,
    OUT state            text,
    OUT since            timestamptz,
    OUT detail           text,
    OUT pid              integer,
    OUT broker           text,
    OUT published        bigint,
    OUT confirmed        bigint,
    OUT returned         bigint,
    OUT refused          bigint,
    OUT republished      bigint,
    OUT filtered         bigint,
    OUT parked           bigint,
    OUT dead             bigint,
    OUT discarded        bigint,
    OUT order_breaks     bigint,
    OUT bytes            bigint,
    OUT reconnects       bigint,
    OUT in_flight        bigint,
    OUT claimed          bigint,
    OUT oldest_claim     timestamptz,
    OUT backlog          bigint,
    OUT oldest_pending   timestamptz,
    OUT rate             double precision,
    OUT delay_p50        interval,
    OUT delay_p95        interval,
    OUT delay_p99        interval,
    OUT commit_delay_p50 interval,
    OUT commit_delay_p95 interval,
    OUT commit_delay_p99 interval,
    OUT memory           bigint,
    OUT last_error       text,
    OUT last_error_at    timestamptz,
    OUT counted_since    timestamptz
) RETURNS SETOF record
    -- Counting a long backlog is estimated high: compiling for it would take longer than the count. A bitmap scan would
    -- read all of it.
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off SET enable_bitmapscan = off
    AS 'MODULE_PATHNAME', 'outbox_stats';
COMMENT ON FUNCTION outbox.stats IS 'Returns the state and counters of each relay and lane. See docs/reference/functions.md.';

CREATE OR REPLACE VIEW outbox.stat_relay AS SELECT * FROM outbox.stats() WHERE outbox.note_other_nodes();
COMMENT ON VIEW outbox.stat_relay IS 'outbox.stats() as a view.';

CREATE OR REPLACE FUNCTION outbox.reset_stats(relay text DEFAULT NULL) RETURNS void
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_reset_stats';
COMMENT ON FUNCTION outbox.reset_stats IS
    'Resets the counters, delays and last errors of a relay. Null resets all relay, inbox and capture statistics of this '
    'database. A rollback restores only the stored count of discarded events. Errors: undefined_object.';

CREATE OR REPLACE FUNCTION outbox.capture_stats(
    OUT target       regclass,
    OUT events       bigint,
    OUT failures     bigint,
    OUT suppressed   bigint,
    OUT oversized    bigint,
    OUT last_event   timestamptz,
    OUT last_failure timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_capture_stats';
COMMENT ON FUNCTION outbox.capture_stats IS
    'Returns, for each table or partition, the events, recorded failures, suppressed changes and oversized payloads of '
    'committed transactions. A null target sums all tables beyond the first 1024, across all databases.';

CREATE OR REPLACE FUNCTION outbox.delay_stats(
    OUT relay            text,
    OUT lane             smallint,
    OUT events           bigint,
    OUT seconds          double precision[],
    OUT delays           bigint[],
    OUT delay_sum        double precision,
    OUT commit_delays    bigint[],
    OUT commit_delay_sum double precision
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_delay_stats';
COMMENT ON FUNCTION outbox.delay_stats IS
    'Returns the latency histograms of each lane. seconds has the bucket bounds. delays (from capture to confirm) and '
    'commit_delays (from commit to confirm) have the cumulative counts.';

CREATE OR REPLACE FUNCTION outbox.queue_stats(
    OUT relay    text,
    OUT queue    text,
    OUT messages bigint,
    OUT seen_at  timestamptz
) RETURNS SETOF record
    LANGUAGE c STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_queue_stats';
COMMENT ON FUNCTION outbox.queue_stats IS
    'Returns the ready messages of each queue in the option watch_queues, and when the broker was last asked. The count is null '
    'if it is unknown, as for a missing queue.';

CREATE OR REPLACE FUNCTION outbox.dead_letter_depth(id integer, queue text) RETURNS bigint
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_dead_letter_depth';
COMMENT ON FUNCTION outbox.dead_letter_depth IS
    'Internal. The messages that a relay or inbox has recently seen in this dead-letter queue, or 0.';

CREATE OR REPLACE FUNCTION outbox.default_exchange_user() RETURNS oid
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_default_exchange_user';
COMMENT ON FUNCTION outbox.default_exchange_user IS
    'Internal. Another database of this server that publishes to the exchange "outbox" at outbox_relay.amqp_url, or 0.';

CREATE OR REPLACE FUNCTION outbox.broker_risk(relay_id integer, lane integer) RETURNS text
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_broker_risk';
COMMENT ON FUNCTION outbox.broker_risk IS
    'Internal. The settings that this lane has found, with which its broker can lose confirmed events. Empty if there are none.';

CREATE OR REPLACE FUNCTION outbox.inbox_worker_stats(inbox_id integer) RETURNS TABLE (
    state text, since timestamptz, detail text, pid integer, broker text,
    received bigint, handled bigint, duplicates bigint, filtered bigint, failed bigint,
    memory bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_inbox_worker_stats';
COMMENT ON FUNCTION outbox.inbox_worker_stats IS 'Internal. The part of outbox.inbox_stats() that is in shared memory.';

CREATE OR REPLACE FUNCTION outbox.inbox_stats() RETURNS TABLE (
    inbox text, queue text, state text, since timestamptz, detail text, pid integer, broker text,
    received bigint, handled bigint, duplicates bigint, filtered bigint, failed bigint,
    parked bigint, dead bigint, oldest_parked timestamptz, memory bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT i.name, i.options ->> 'queue',
           CASE WHEN pause.detail IS NULL THEN w.state ELSE 'paused' END, coalesce(i.paused_at, w.since),
           coalesce(pause.detail, CASE w.state WHEN 'stopped' THEN 'see outbox_relay.databases, max_worker_processes and the server log' END, w.detail),
           w.pid, w.broker, w.received, w.handled, w.duplicates, w.filtered, w.failed,
           p.parked, p.dead, p.oldest, w.memory, w.last_error, w.last_error_at
      FROM outbox.inbox AS i
      JOIN outbox.destination_state AS d ON (d.kind, d.id) = ('inbox', i.inbox_id)
     CROSS JOIN outbox.inbox_worker_stats(i.inbox_id) AS w
     CROSS JOIN LATERAL (SELECT CASE WHEN d.paused THEN concat_ws(': ', 'by ' || i.paused_by, i.pause_reason)
                                     WHEN d.restored THEN 'restored or copied: call outbox.resume_destination()' END) AS pause (detail)
     CROSS JOIN LATERAL (SELECT count(*) FILTER (WHERE state = 'parked'), count(*) FILTER (WHERE state = 'dead'),
                                min(parked_at) FILTER (WHERE state = 'parked')
                           FROM outbox.inbox_parked WHERE inbox_id = i.inbox_id) AS p (parked, dead, oldest)
     ORDER BY i.name
$$;
COMMENT ON FUNCTION outbox.inbox_stats IS 'Returns the state and counters of each inbox. See docs/reference/functions.md.';

CREATE OR REPLACE FUNCTION outbox.pull_worker_stats(pull_id integer) RETURNS TABLE (
    state text, since timestamptz, detail text, pid integer, caught_up_at timestamptz,
    pulled bigint, duplicates bigint, errors bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE c STRICT ROWS 1 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_pull_worker_stats';
COMMENT ON FUNCTION outbox.pull_worker_stats IS 'Internal. The part of outbox.pull_stats() that is in shared memory.';

CREATE OR REPLACE FUNCTION outbox.pull_stats() RETURNS TABLE (
    source text, state text, since timestamptz, detail text, pid integer, lag interval,
    pulled bigint, duplicates bigint, dead bigint, errors bigint, last_error text, last_error_at timestamptz
)
    LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT d.name, CASE WHEN d.paused OR d.restored THEN 'paused' ELSE w.state END, coalesce(p.paused_at, w.since),
           CASE WHEN d.paused THEN concat_ws(': ', 'paused by ' || p.paused_by, p.pause_reason)
                WHEN d.restored THEN 'restored or copied: call outbox.resume_destination()' ELSE w.detail END, w.pid,
           clock_timestamp() - coalesce(w.caught_up_at, greatest(p.created_at, pg_postmaster_start_time())),
           w.pulled, w.duplicates, (SELECT count(*) FROM outbox.pull_dead WHERE pull_id = p.pull_id),
           w.errors, w.last_error, w.last_error_at
      FROM outbox.pull AS p
      JOIN outbox.destination_state AS d ON (d.kind, d.id) = ('pull', p.pull_id)
     CROSS JOIN outbox.pull_worker_stats(p.pull_id) AS w
     ORDER BY 1
$$;
COMMENT ON FUNCTION outbox.pull_stats IS 'Returns the state, lag and counters of each adopted foreign table.';

CREATE OR REPLACE FUNCTION outbox.metrics() RETURNS text
    LANGUAGE c SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
    AS 'MODULE_PATHNAME', 'outbox_metrics';
COMMENT ON FUNCTION outbox.metrics IS 'Returns the statistics and problems of this database in the OpenMetrics text format.';
