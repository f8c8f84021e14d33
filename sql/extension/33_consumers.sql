
-- Relays whose events are fetched by the application. Each function checks the relay's option "consumer" itself.

CREATE OR REPLACE FUNCTION outbox.receive(relay text, max_events integer DEFAULT 100, wait interval DEFAULT '0')
    RETURNS SETOF outbox.event
    LANGUAGE c ROWS 100 SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_receive';
COMMENT ON FUNCTION outbox.receive IS
    'Returns the next events of one free lane, which this transaction then holds. They come again unless it acknowledges '
    'them and commits. Errors: undefined_object, wrong_object_type, insufficient_privilege, invalid_parameter_value, '
    'invalid_transaction_state outside READ COMMITTED, object_not_in_prerequisite_state if the last batch has not ended.';

CREATE OR REPLACE FUNCTION outbox.ack_events(relay text, event_ids uuid[], failed uuid DEFAULT NULL, error text DEFAULT NULL)
    RETURNS integer
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_ack_events';
COMMENT ON FUNCTION outbox.ack_events IS
    'Ends the batch, acknowledges these events, and returns their number. The failed event is parked for a retry, and the others '
    'come again. An error without a failed event postpones them. It takes effect at commit. Errors: '
    'object_not_in_prerequisite_state if this transaction has no open batch, undefined_object for an event that is not in it, '
    'invalid_parameter_value if an event overtakes an earlier one of its key, program_limit_exceeded.';
