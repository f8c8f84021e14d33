
-- The changes of release 2.0.

-- Each has a replacement that serves every kind of destination, so its grants are not carried over.
DO $$
DECLARE
    dependents text;
BEGIN
    DROP ROUTINE IF EXISTS
        outbox.pause, outbox.pause_inbox, outbox.pause_webhook, outbox.resume, outbox.resume_inbox, outbox.resume_webhook,
        outbox.retry, outbox.skip, outbox.drain, outbox.redrive, outbox.redrive_inbox, outbox.redrive_webhook,
        outbox.discard, outbox.discard_inbox, outbox.discard_webhook, outbox.ack, outbox.nack;
EXCEPTION WHEN dependent_objects_still_exist THEN
    GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
    RAISE dependent_objects_still_exist USING MESSAGE = 'cannot update outbox_relay because other objects use functions that 2.0 removes',
          DETAIL = dependents,
          HINT = 'Drop those objects, update, and create them again with the current names. "outbox-relay upgrade --check" lists them.';
END
$$;
