
COMMENT ON COLUMN outbox.parked.since IS
    'When the event got its current reason, or became dead. An event that turns from waiting to unroutable keeps its time.';
