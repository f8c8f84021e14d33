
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
