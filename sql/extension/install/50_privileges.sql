
-- The privileges of a new installation. An update does not repeat them, because administrators may have changed them.

REVOKE ALL ON ALL ROUTINES IN SCHEMA outbox FROM PUBLIC;
REVOKE ALL ON ALL TABLES IN SCHEMA outbox FROM PUBLIC;

-- A new partition gets its copy of a trigger only if its owner may execute the function. The library does not accept this
-- grant for CREATE TRIGGER.
GRANT EXECUTE ON FUNCTION outbox.capture, outbox.capture_list TO PUBLIC;
-- Any role that may read the view outbox.rules calls it.
GRANT EXECUTE ON FUNCTION outbox.is_hypertable TO PUBLIC;
-- The same holds for the views of destinations and jobs.
GRANT EXECUTE ON FUNCTION outbox.note_other_nodes TO PUBLIC;

-- They check the relay's option "consumer" themselves.
GRANT EXECUTE ON FUNCTION outbox.receive, outbox.ack_events TO PUBLIC;

GRANT USAGE ON SCHEMA outbox TO pg_monitor;
GRANT SELECT (deliver_at) ON outbox.scheduled TO pg_monitor;
GRANT EXECUTE ON PROCEDURE outbox.drain_destination TO pg_monitor;
GRANT EXECUTE ON FUNCTION
    outbox.capture_stats,
    outbox.claim_count,
    outbox.claimed_at,
    outbox.delay_stats,
    outbox.destination_status,
    outbox.events,
    outbox.find_relay,
    outbox.free_disk_space,
    outbox.health,
    outbox.history,
    outbox.inbox_stats,
    outbox.kept_by,
    outbox.lane_of,
    outbox.log_size,
    outbox.metrics,
    outbox.problems,
    outbox.processed_at,
    outbox.pull_stats,
    outbox.queue_stats,
    outbox.rule_of,
    outbox.state_of,
    outbox.stats,
    outbox.trace,
    outbox.unsettled,
    outbox.verify
    TO pg_monitor;
GRANT SELECT ON
    outbox.destinations,
    outbox.jobs,
    outbox.rules,
    outbox.slices,
    outbox.stat_archive,
    outbox.stat_relay,
    outbox.webhooks
    TO pg_monitor;
