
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

DROP FUNCTION IF EXISTS outbox.check_webhook, outbox.decode_message, outbox.message_text, outbox.inflate;

-- Earlier releases repaired PEM that was indented, quoted or joined, each time that they read it. Now OpenSSL gets the stored
-- text, and needs each marker on a line of its own. Text stays as it is if each block, outside of comments, has the usual form.
CREATE FUNCTION outbox.with_repaired_pem(members jsonb, names text[]) RETURNS jsonb LANGUAGE sql AS $$
    SELECT members || coalesce(jsonb_object_agg(key, repaired), '{}')
      FROM jsonb_each_text(members),
           regexp_replace(value, '[^\x01-\x7e]|["'']', '', 'g') AS unquoted,
           regexp_replace(replace(unquoted, '----------', E'-----\n-----'), '(^|[\r\n])[\x01-\x20]*', E'\n', 'g') AS repaired
     WHERE key = ANY (names)
       AND regexp_replace(regexp_replace(encode(convert_to(value, getdatabaseencoding()), 'escape'), '^\\357\\273\\277', ''),
                          '(?n)^-----BEGIN [A-Z ]+-----\r?\n([A-Za-z0-9+/=]+\r?\n)+-----END [A-Z ]+-----\r?$', '', 'g')
           ~ '(^|[\r\n])[^#/;>\r\n]*-----BEGIN '
$$;
UPDATE outbox.webhook
   SET options = outbox.with_repaired_pem(options, '{ca}'), auth = outbox.with_repaired_pem(auth, '{certificate, key}')
 WHERE options ? 'ca' OR auth ? 'certificate';
DROP FUNCTION outbox.with_repaired_pem;

ALTER TABLE outbox.webhook_change ADD cancelled_job bigint;

-- A relay "default" that has delivered goes on, whichever other database uses its exchange.
CREATE TABLE outbox.exchange_claim (
    log_id uuid PRIMARY KEY
);
INSERT INTO outbox.exchange_claim VALUES ('00000000-0000-0000-0000-000000000000');
INSERT INTO outbox.exchange_claim
SELECT log_id FROM outbox.relay WHERE name = 'default' AND NOT unused AND relay_id IN (SELECT relay_id FROM outbox.progress);
DROP FUNCTION IF EXISTS outbox.database_sharing_with, outbox.restore_problems;

-- Its successor has another name. With the same one, an update would take it for old, and not revoke it from PUBLIC.
DROP FUNCTION IF EXISTS outbox.node_problems;

CREATE TABLE outbox.rewound_source (
    subid      oid         PRIMARY KEY,
    noticed_at timestamptz NOT NULL DEFAULT now()
);

-- It starts empty, because nothing says whether a stored role was chosen or was the default.
CREATE TABLE outbox.trusted_owner (
    function text,
    owner    text,
    PRIMARY KEY (function, owner)
);

ALTER TABLE outbox.progress ADD ahead_id bigint;

ALTER TABLE outbox.webhook ADD got_tenant_later boolean NOT NULL DEFAULT false;
ALTER TABLE outbox.webhook_state ADD held_at timestamptz, ADD screened_for text;

-- Stored deliveries keep their bodies, and need no event.
ALTER TABLE outbox.webhook_change ADD skip_number bigint, ADD drop_through bigint;
ALTER TABLE outbox.webhook_delivery ALTER body DROP NOT NULL, ADD event_number bigint, ADD made_by bigint, ADD late boolean NOT NULL DEFAULT false;
CREATE INDEX webhook_delivery_event ON outbox.webhook_delivery (event_number) WHERE event_number IS NOT NULL;
ALTER TABLE outbox.webhook_deferred ADD highest_id bigint NOT NULL DEFAULT 9223372036854775807;
UPDATE outbox.webhook_deferred SET highest_id = (SELECT coalesce(max(id), lowest_id) FROM unnest(ids) AS id);
DROP FUNCTION IF EXISTS outbox.holds_log;

CREATE TYPE outbox.kept_event AS (
    id bigint, xid xid8, event_id uuid, event_type text, entity_type text, entity_id text, ordering_key text, payload json,
    workspace_id text, project_id text, initiator_id text, initiator_type text, schema_version text, headers jsonb, created_at timestamptz
);

CREATE TABLE outbox.webhook_overflow (
    lowest_id   bigint              NOT NULL,
    highest_id  bigint              PRIMARY KEY,
    stored_at   timestamptz         NOT NULL,
    webhook_ids bigint[]            NOT NULL,
    ids         bigint[]            NOT NULL,
    events      outbox.kept_event[] NOT NULL
) WITH (autovacuum_vacuum_scale_factor = 0.02, toast_tuple_target = 1024);
ALTER TABLE outbox.webhook_overflow ALTER ids SET STORAGE MAIN, ALTER events SET STATISTICS 0;
CREATE INDEX webhook_overflow_range ON outbox.webhook_overflow USING gist (int8range(lowest_id, highest_id, '[]'));
DO $$
BEGIN
    IF 'lz4' = ANY (SELECT unnest(enumvals) FROM pg_catalog.pg_settings WHERE name = 'default_toast_compression') THEN
        ALTER TABLE outbox.webhook_overflow ALTER events SET COMPRESSION lz4;
    END IF;
END
$$;

CREATE TABLE outbox.carried_event (
    id             bigint      PRIMARY KEY,
    relay_ids      integer[]   NOT NULL,
    event_id       uuid        NOT NULL,
    event_type     text        NOT NULL,
    entity_type    text,
    entity_id      text,
    ordering_key   text,
    payload        json        NOT NULL,
    workspace_id   text,
    project_id     text,
    initiator_id   text,
    initiator_type text        NOT NULL,
    schema_version text,
    headers        jsonb,
    created_at     timestamptz NOT NULL
);

CREATE TABLE outbox.slice_release (
    slice       smallint  PRIMARY KEY,
    relay_ids   integer[] NOT NULL,
    unsettled   integer[] NOT NULL,
    released_at timestamptz
);

CREATE TABLE outbox.source_rewind (
    found_at timestamptz PRIMARY KEY DEFAULT clock_timestamp(),
    pull_id  integer
);

CREATE TABLE outbox.pull_source (
    pull_id         integer PRIMARY KEY REFERENCES outbox.pull ON DELETE CASCADE,
    source          text    NOT NULL,
    checkpoint      bigint  NOT NULL DEFAULT 0,
    is_settled      boolean NOT NULL DEFAULT false,
    confirmed_start timestamptz,
    confirmed_log   uuid,
    gap_found_at    timestamptz
);

CREATE TABLE outbox.inherited_position (
    source         text   NOT NULL,
    destination_id bigint NOT NULL,
    floor          bigint,
    through        bigint,
    expired_id     bigint,
    event_id       uuid,
    state          text
);
CREATE INDEX inherited_position_default ON outbox.inherited_position (source) WHERE through IS NOT NULL;
CREATE INDEX inherited_position_event ON outbox.inherited_position (event_id, destination_id);
ALTER TABLE outbox.inherited_position REPLICA IDENTITY FULL;

ALTER TABLE outbox.pull ADD CONSTRAINT command_takes_pg_execute_server_program
    CHECK (options ->> 'credentials_command' IS NULL OR pg_has_role('pg_execute_server_program', 'USAGE'));

-- Dumps now include this table, so a restore may write to it.
CREATE OR REPLACE TRIGGER skip_replicated_row BEFORE INSERT OR UPDATE OR DELETE ON outbox.capture_failure
    FOR EACH ROW EXECUTE FUNCTION outbox.skip_replicated_row('carried by dumps');
ALTER TABLE outbox.capture_failure ENABLE REPLICA TRIGGER skip_replicated_row;

-- The purpose "backup" is extended to these older tables, as if they were new.
SET LOCAL outbox_relay_update.newly_dumped = 'outbox.capture_failure,outbox.emitted';
