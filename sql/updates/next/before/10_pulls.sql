
-- Pulls that keep their rows at the source.

CREATE TABLE outbox.pull_mark (
    pull_id    integer     REFERENCES outbox.pull ON DELETE CASCADE,
    pull_order bigint,
    source     text        NOT NULL,
    last_id    bigint      NOT NULL,
    next_xid   xid8        NOT NULL,
    stored_at  timestamptz NOT NULL DEFAULT now(),
    is_expired boolean     NOT NULL DEFAULT false,
    PRIMARY KEY (pull_id, pull_order)
);
COMMENT ON TABLE outbox.pull_mark IS
    'Internal. The log has an event for each row that the source keeps up to pull_order, with an id below last_id and an xid '
    'below next_xid. A dump omits this table with the log, so a restored pull reads all kept rows again.';

CREATE TABLE outbox.pull_problem (
    pull_id    integer REFERENCES outbox.pull ON DELETE CASCADE,
    detail     text,
    is_failing boolean NOT NULL,
    PRIMARY KEY (pull_id, detail)
);
COMMENT ON TABLE outbox.pull_problem IS 'Internal. What the SQL edition at the source has last reported of its triggers and rules.';

CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.pull_mark
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.pull_mark ENABLE REPLICA TRIGGER skip_replicated_row;
CREATE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.pull_problem
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row();
ALTER TABLE outbox.pull_problem ENABLE REPLICA TRIGGER skip_replicated_row;

DO $$
BEGIN
    IF EXISTS (SELECT FROM outbox.pull JOIN pg_catalog.pg_class ON oid = target JOIN pg_catalog.pg_foreign_table ON ftrelid = target
                WHERE relname = 'sql_edition_event' OR 'table_name=sql_edition_event' = ANY (ftoptions)) THEN
        RAISE WARNING 'pulls of the SQL edition still delete each row before it is delivered' USING
            HINT = 'To let the source keep them, run the new script there, and call outbox.grant_access(''ROLE'', ''pull'') for '
                   'the puller''s role. Then add the column transaction_id xid8 to the foreign table, and repeat your call of '
                   'outbox.adopt().';
    END IF;
END
$$;
