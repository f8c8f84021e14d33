
CREATE TABLE outbox.sample (
    kind            text,
    id              bigint,     -- as in outbox.destination_state
    until           timestamptz,
    since           timestamptz NOT NULL,
    delivered       bigint      NOT NULL,
    failed          bigint      NOT NULL,
    backlog         bigint      NOT NULL,
    total_delivered bigint      NOT NULL,
    total_failed    bigint      NOT NULL,
    counted_since   timestamptz,
    PRIMARY KEY (kind, id, until)
);
COMMENT ON TABLE outbox.sample IS 'Internal. What each destination did in the last day. See outbox.history().';
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.sample
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.sample ENABLE REPLICA TRIGGER skip_replicated_row;
