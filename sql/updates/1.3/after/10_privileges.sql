
-- The privileges on the objects that are new in 1.3. Those on older objects belong to the administrator.
REVOKE ALL ON FUNCTION
    outbox.routing_key_of,
    outbox.schema_breaks,
    outbox.lanes_without_transform,
    outbox.half_max_backlog,
    outbox.capture_replicated,
    outbox.subscription_findings,
    outbox.subscription_problems
    FROM PUBLIC;
