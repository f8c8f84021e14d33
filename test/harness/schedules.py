"""Random calls that schedule, replace and cancel events. The payload of each is the ID of its row in `call`."""

import time

# Each transaction records what it did, so the record survives exactly when the call does. The row of `slot` serializes
# the calls for one key, and says which call the next one replaces.
SCHEMA = """
    CREATE TABLE call (id bigserial PRIMARY KEY, due timestamptz, is_withdrawn boolean DEFAULT false);
    CREATE TABLE slot (key text PRIMARY KEY, call bigint);
    CREATE FUNCTION act(k text, delay interval) RETURNS void LANGUAGE plpgsql AS $$
    DECLARE
        previous bigint;
        this bigint := nextval('call_id_seq');
        began timestamptz;
        was_in_time boolean;
    BEGIN
        INSERT INTO slot VALUES (k) ON CONFLICT (key) DO UPDATE SET call = slot.call RETURNING call INTO previous;
        began := clock_timestamp();
        IF delay IS NULL THEN
            was_in_time := outbox.unschedule(k);
        ELSE
            INSERT INTO call VALUES (this, outbox.schedule(k, began + delay, 'reminder.due', to_jsonb(this)));
            was_in_time := (SELECT first_scheduled_at < began FROM outbox.scheduled WHERE key = k);
        END IF;
        UPDATE call SET is_withdrawn = true WHERE id = previous AND was_in_time;
        UPDATE slot SET call = CASE WHEN delay IS NOT NULL THEN this END WHERE key = k;
    END $$"""


def transaction(session, chance):
    with session.transaction(force_rollback=chance.random() < 0.1):
        key = str(chance.randint(1, 50))
        for _ in range(chance.choice([1, 1, 3])):
            session.execute("SELECT act(%s, %s::interval)", (key, chance.choice([None, "0", "20 ms", "100 ms", "400 ms", "5 s"])))
        time.sleep(chance.choice([0, 0, 0.02]))
