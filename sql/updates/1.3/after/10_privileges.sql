
-- The privileges on the objects that are new in 1.3. Those on older objects belong to the administrator.
REVOKE ALL ON FUNCTION
    outbox.routing_key_of,
    outbox.schema_breaks,
    outbox.lanes_without_transform,
    outbox.half_max_backlog,
    outbox.capture_replicated,
    outbox.subscription_findings,
    outbox.subscription_problems,
    outbox.event_number,
    outbox.record_undelivered,
    outbox.undelivered_at,
    outbox.note_filter_change,
    outbox.filter_caveat,
    outbox.is_critical,
    outbox.holds_log,
    outbox.has_pending_since,
    outbox.revive_deliveries,
    outbox.discard_deliveries,
    outbox.discard_parked,
    outbox.resting_state,
    outbox.warn_if_resting,
    outbox.pause_destination,
    outbox.resume_destination,
    outbox.retry_now,
    outbox.skip_event,
    outbox.relay_to_drain,
    outbox.ascii_json
    FROM PUBLIC;
REVOKE ALL ON PROCEDURE outbox.drain_destination FROM PUBLIC;
REVOKE ALL ON outbox.undelivered, outbox.webhook_deferred, outbox.retries FROM PUBLIC;

GRANT EXECUTE ON PROCEDURE outbox.drain_destination TO pg_monitor;
