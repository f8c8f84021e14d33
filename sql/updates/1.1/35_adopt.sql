
CREATE FUNCTION outbox.adopt(target regclass, options jsonb DEFAULT '{}') RETURNS jsonb
    LANGUAGE c SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_adopt';
COMMENT ON FUNCTION outbox.adopt IS
    'Turns each INSERT into an existing outbox table into an event, and carries over its unprocessed rows. outbox.untrack() undoes it.';

CREATE FUNCTION outbox.adopted_row() RETURNS trigger
    LANGUAGE c AS 'MODULE_PATHNAME', 'outbox_adopted_row';
COMMENT ON FUNCTION outbox.adopted_row IS 'Trigger function of adopted tables.';

REVOKE ALL ON FUNCTION outbox.adopt, outbox.adopted_row FROM PUBLIC;
