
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

ALTER TABLE outbox.webhook ADD got_tenant_later boolean NOT NULL DEFAULT false;
ALTER TABLE outbox.webhook_state ADD held_at timestamptz, ADD screened_for text;
