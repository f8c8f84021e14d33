
CREATE INDEX parked_due ON outbox.parked (relay_id, next_attempt_at) WHERE next_attempt_at IS NOT NULL AND state = 'parked';
CREATE INDEX parked_keys ON outbox.parked (relay_id, key_hash, id) WHERE key_hash IS NOT NULL AND (state = 'parked' OR blocking);
