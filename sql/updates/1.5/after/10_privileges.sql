
-- The privileges on the objects that are new in 1.5. Those on older objects belong to the administrator.

REVOKE ALL ON FUNCTION outbox.dead_letter_depth, outbox.is_partial_truncation, outbox.queue_problems FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.certificate_problems, outbox.imminent_expiry FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.destination_status, outbox.inbox_status, outbox.is_stalled, outbox.lane_outcomes, outbox.lane_status,
    outbox.pull_status, outbox.relay_status, outbox.only_deaths, outbox.unroutable_since, outbox.webhook_status FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.force_drop_relay, outbox.grant_access FROM PUBLIC;
REVOKE ALL ON FUNCTION outbox.numbers_in_log, outbox.table_without_ids, outbox.trace_destinations, outbox.trace_relays FROM PUBLIC;
GRANT EXECUTE ON FUNCTION outbox.destination_status TO pg_monitor;
GRANT EXECUTE ON FUNCTION outbox.ack_events TO PUBLIC;
