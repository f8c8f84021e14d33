
-- The privileges on the objects that are new in 1.4. Those on older objects belong to the administrator.
REVOKE ALL ON FUNCTION
    outbox.apply_problems,
    outbox.captured_subscriptions,
    outbox.capturing_tables,
    outbox.compare_with_source,
    outbox.copy_problems,
    outbox.distribute_config,
    outbox.fetch_shared_config,
    outbox.history,
    outbox.inheritance_problems,
    outbox.is_citus_coordinator,
    outbox.lost_trigger_problems,
    outbox.mismatch_problems,
    outbox.next_samples,
    outbox.node_problems,
    outbox.node_report,
    outbox.record_history,
    outbox.schedule,
    outbox.schedule_problems,
    outbox.sender_failures,
    outbox.shared_config,
    outbox.shared_config_hash,
    outbox.shared_objects,
    outbox.skips_failed_commits,
    outbox.stall_of,
    outbox.unreplicated_problems,
    outbox.unschedule
    FROM PUBLIC;
REVOKE ALL ON outbox.destination_counters, outbox.destination_state, outbox.lost_trigger, outbox.sample, outbox.scheduled,
    outbox.scheduled_event FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.history TO pg_monitor;
GRANT SELECT (deliver_at) ON outbox.scheduled TO pg_monitor;

-- Any role that may read the view outbox.rules calls it.
GRANT EXECUTE ON FUNCTION outbox.is_hypertable TO PUBLIC;

-- They check the relay's option "consumer" themselves.
GRANT EXECUTE ON FUNCTION outbox.receive, outbox.ack, outbox.nack TO PUBLIC;
