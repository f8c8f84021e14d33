
-- Events for a later time. The two functions take the rights of the log's owner themselves, because they need their caller.

CREATE OR REPLACE FUNCTION outbox.schedule(
    key            text,
    deliver_at     timestamptz,
    event_type     text,
    payload        jsonb,
    entity_type    text     DEFAULT NULL,
    entity_id      text     DEFAULT NULL,
    ordering_key   text     DEFAULT NULL,
    workspace_id   text     DEFAULT NULL,
    project_id     text     DEFAULT NULL,
    initiator_id   text     DEFAULT NULL,
    initiator_type text     DEFAULT NULL,
    schema_version text     DEFAULT NULL,
    headers        jsonb    DEFAULT NULL,
    max_wait       interval DEFAULT NULL
) RETURNS timestamptz
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_schedule';
COMMENT ON FUNCTION outbox.schedule IS
    'Stores an event until deliver_at, in place of the one that has this key, and returns when it is due. That is at most max_wait '
    'after the key''s first call. Errors: those of outbox.emit(), and insufficient_privilege if the key belongs to another role.';

CREATE OR REPLACE FUNCTION outbox.unschedule(key text) RETURNS boolean
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_unschedule';
COMMENT ON FUNCTION outbox.unschedule IS
    'Cancels the event that has this key. Returns false if there is none, or if it was already released. Errors: '
    'insufficient_privilege if the key belongs to another role.';

CREATE OR REPLACE FUNCTION outbox.note_scheduled() RETURNS trigger
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_note_scheduled';
COMMENT ON FUNCTION outbox.note_scheduled IS
    'Internal. Tells the scheduler the time of a new or changed row, and tells later calls in the transaction where that row is.';

CREATE OR REPLACE VIEW outbox.scheduled AS
    SELECT key, deliver_at, first_scheduled_at, scheduled_by, event_id, event_type, payload, entity_type, entity_id,
           ordering_key, workspace_id, project_id, initiator_id, initiator_type, schema_version, headers
      FROM outbox.scheduled_event;
COMMENT ON VIEW outbox.scheduled IS
    'The events that wait for their time. The privilege DELETE allows cancelling and replacing those of all roles.';

CREATE OR REPLACE FUNCTION outbox.schedule_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT 'failing', 'scheduled events late', NULL, NULL::smallint,
           format('the oldest has been due since %s: %s', deliver_at,
                  coalesce((SELECT min(query) FROM pg_stat_activity
                             WHERE backend_type = 'outbox_relay scheduler' AND datname = current_database()),
                           'the scheduler is not running'))
      FROM (SELECT min(deliver_at) FROM outbox.scheduled_event) AS oldest (deliver_at)
     WHERE deliver_at < clock_timestamp() - max_delay AND NOT pg_is_in_recovery();
END $$;
COMMENT ON FUNCTION outbox.schedule_problems IS 'Internal. The part of outbox.problems() that concerns scheduled events.';
