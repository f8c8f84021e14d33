-- The salt of the mask "sha256". A writer could read a setting, so it is in a table.

IF to_regclass('outbox.sql_edition_salt') IS NULL THEN
    CREATE TABLE outbox.sql_edition_salt (salt text NOT NULL, is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row));
    ALTER TABLE outbox.sql_edition_salt ALTER salt SET STATISTICS 0;
END IF;

CREATE OR REPLACE FUNCTION outbox.set_mask_salt(salt text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF coalesce(salt, '') = '' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'salt must not be empty', HINT = 'Pass a long random string.';
    END IF;
    INSERT INTO outbox.sql_edition_salt VALUES (salt) ON CONFLICT (is_only_row) DO UPDATE SET salt = excluded.salt;
END $$;
COMMENT ON FUNCTION outbox.set_mask_salt IS 'Sets the secret that the mask sha256 puts before each value.';

CREATE OR REPLACE FUNCTION outbox.lacks_salt(rule jsonb) RETURNS boolean LANGUAGE sql STABLE
RETURN (jsonb_path_match(rule, '$.mask.* == "sha256"') OR jsonb_path_match(rule, '$.lists.*.mask.* == "sha256"'))
   AND NOT EXISTS (TABLE outbox.sql_edition_salt);

-- A hash without salt hides nothing that can be guessed. So a database that was restored without the salt redacts the value.
CREATE OR REPLACE FUNCTION outbox.salted_hash(value json) RETURNS text LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    shown text := value::text;
BEGIN
    BEGIN
        shown := outbox.unquoted(value);
    EXCEPTION WHEN data_exception THEN
        NULL;       -- a json string has an escape that text cannot hold
    END;
    RETURN coalesce((SELECT encode(sha256(convert_to(salt || shown, 'UTF8')), 'hex') FROM outbox.sql_edition_salt), '[redacted]');
END $$;

