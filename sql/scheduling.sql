-- outbox.schedule() and unschedule() in one session.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS outbox_relay;
RESET client_min_messages;
CREATE ROLE regress_planner;
CREATE ROLE regress_other;
GRANT USAGE ON SCHEMA outbox TO regress_planner, regress_other;
GRANT EXECUTE ON FUNCTION outbox.schedule, outbox.unschedule TO regress_planner, regress_other;
\pset tuples_only on
\pset format unaligned

-- Invalid calls
SELECT outbox.schedule(NULL, now(), 't', '{}');
SELECT outbox.schedule('', now(), 't', '{}');
SELECT outbox.schedule(repeat('k', 256), now(), 't', '{}');
SELECT outbox.schedule('k', NULL, 't', '{}');
SELECT outbox.schedule('k', 'infinity', 't', '{}');
SELECT outbox.schedule('k', '-infinity', 't', '{}');
SELECT outbox.schedule('k', now(), '', '{}');
SELECT outbox.schedule('k', now(), 't', NULL);
SELECT outbox.schedule('k', now(), 't', '{}', entity_id => '1');
SELECT outbox.schedule('k', now(), 't', '{}', headers => '[]');
SELECT outbox.schedule('k', now(), 't', '{}', max_wait => '-1 s');
SELECT outbox.schedule('k', now(), 't', '{}', max_wait => '300000 years');
SELECT outbox.unschedule(NULL);
BEGIN READ ONLY; SELECT outbox.unschedule('k'); ROLLBACK;
BEGIN;
SELECT FROM outbox.register_schema('scheduled.checked', '{"required": ["id"]}');
SELECT outbox.schedule('k', now(), 'scheduled.checked', '{}');
ROLLBACK;

-- A past time means now. A key has one event, and max_wait counts from its first call.
BEGIN;
SELECT due BETWEEN now() AND clock_timestamp() FROM outbox.schedule('k', '2000-01-01', 't', '1') AS due;
SELECT outbox.schedule('k', '2100-01-01', 't', '2', 'thing', '1', headers => '{"a": 1}') = '2100-01-01';
SELECT key, payload, entity_id, headers, initiator_type FROM outbox.scheduled;
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '3', max_wait => '1 hour');
SELECT deliver_at - first_scheduled_at = '1 hour', payload, entity_id, headers FROM outbox.scheduled;
SELECT outbox.unschedule('k'), outbox.unschedule('k');
-- The call that finds max_wait used up releases its event, because the scheduler may never get a busy key's row.
SELECT FROM outbox.schedule('k', '2100-01-01', 'scheduled.busy', '4', max_wait => '1 ms'), pg_sleep(0.002);
SELECT due BETWEEN now() AND clock_timestamp() FROM outbox.schedule('k', '2100-01-01', 'scheduled.busy', '5', max_wait => '1 ms') AS due;
SELECT payload, (SELECT count(*) FROM outbox.scheduled) FROM outbox.event WHERE event_type = 'scheduled.busy';
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '{}');
ROLLBACK;
SELECT count(*) FROM outbox.scheduled;

-- A key belongs to the role of its first call.
SET ROLE regress_planner;
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '1', 'thing', 'scheduled');
SET ROLE regress_other;
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '2');
SELECT outbox.unschedule('k');
RESET ROLE;
SELECT event_type, state FROM outbox.trace_entity('thing', 'scheduled');
SELECT state FROM outbox.scheduled, outbox.trace_event(event_id);
GRANT DELETE ON outbox.scheduled TO regress_other;
SET ROLE regress_other;
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '3');
RESET ROLE;
SELECT scheduled_by, payload FROM outbox.scheduled;
SET ROLE regress_planner;
SELECT outbox.unschedule('k');
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '4');
RESET ROLE;
-- A role that was renamed can still change its keys.
BEGIN;
ALTER ROLE regress_planner RENAME TO regress_renamed;
SET LOCAL ROLE regress_renamed;
SELECT FROM outbox.schedule('k', '2100-01-01', 't', '5');
RESET ROLE;
SELECT scheduled_by, payload FROM outbox.scheduled;
ROLLBACK;
SELECT outbox.unschedule('k');

-- An adopted table is scheduled only on request.
CREATE TABLE delayed (id uuid PRIMARY KEY, type text, payload jsonb, sent boolean, available_at timestamp);
INSERT INTO delayed VALUES ('00000000-0000-0000-0000-000000000671', 'delayed.old', '{}', false, '2100-01-01');
BEGIN; SELECT outbox.adopt('delayed') -> 'carried_over'; ROLLBACK;
BEGIN; SELECT outbox.adopt('delayed', '{"columns": {"deliver_at": null}}') -> 'carried_over'; ROLLBACK;
SELECT outbox.adopt('delayed', '{"columns": {"deliver_at": "type"}}');
SELECT outbox.adopt('delayed', '{"columns": {"deliver_at": "available_at"}}') -> 'carried_over';
INSERT INTO delayed VALUES ('00000000-0000-0000-0000-000000000672', 'delayed.null', '{}', false, NULL),
                           ('00000000-0000-0000-0000-000000000673', 'delayed.past', '{}', false, '2000-01-01'),
                           ('00000000-0000-0000-0000-000000000674', 'delayed.never', '{}', false, 'infinity');
SELECT event_type FROM outbox.event WHERE event_type LIKE 'delayed.%' ORDER BY id;
SELECT key, event_type, deliver_at AT TIME ZONE 'UTC' FROM outbox.scheduled ORDER BY key;
-- The ID of a row that waits is already used, so no other transaction can delay its release.
SELECT FROM outbox.emit('delayed.again', '{}', event_id => '00000000-0000-0000-0000-000000000671');
SELECT count(*) FROM outbox.event WHERE event_type = 'delayed.again';

DELETE FROM outbox.scheduled;
DROP TABLE delayed;
DROP OWNED BY regress_planner, regress_other;
DROP ROLE regress_planner, regress_other;
