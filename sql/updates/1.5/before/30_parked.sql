
COMMENT ON COLUMN outbox.parked.since IS
    'When the event got its current reason, or became dead. For an unroutable event, the wait behind an expired one counts too.';
