-- Plane's automation path without a consumer daemon: queue, filter, deduplication, Celery task.
CREATE FUNCTION request_automation(event jsonb) RETURNS uuid LANGUAGE sql
    RETURN outbox.emit('automation.requested', event, event ->> 'entity_type', event ->> 'entity_id');

-- The task gets the original event, not the request that wraps it.
CREATE FUNCTION automation_argument(request jsonb, destination text) RETURNS jsonb LANGUAGE sql
    RETURN request -> 'payload';

-- The requests go to Celery, at least once, and not to the event stream.
SELECT outbox.alter_relay('default', '{"event_types": "!automation.requested"}');
SELECT outbox.create_relay('automation_tasks', '{
    "event_types": "automation.requested", "transform": "public.automation_argument",
    "body": "celery", "task": "tasks.execute_automation_task", "exchange": "", "routing_key": "celery"}');

-- Each event makes exactly one request, however often the queue delivers it. A backfill's snapshots start no automation.
SELECT outbox.declare_queue('default', 'plane.event_stream.automations');
SELECT outbox.create_inbox('automations', '{
    "queue": "plane.event_stream.automations", "handler": "public.request_automation",
    "event_types": ["workitem.*", "issue.*", "!*.snapshot"], "initiator_types": "!SYSTEM.*"}');
