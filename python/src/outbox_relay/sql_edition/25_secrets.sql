-- Secrets: which columns a rule hides until it names them. This is the only list of their names. The extension installs this
-- file too, and "outbox-relay upgrade --check" runs the function's body in a database that lacks it, so it is one query.
--
-- Each element of "columns" has a name, a base type, the inputs of a generated column, and is_new if it has just got its name.

CREATE OR REPLACE FUNCTION outbox.secret_columns(table_name text, columns jsonb, rule jsonb)
    RETURNS TABLE (column_name text, is_hidden boolean) LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH named AS (
        SELECT key, name COLLATE "C"
          FROM jsonb_each(rule),
               jsonb_array_elements_text(CASE jsonb_typeof(value) WHEN 'object' THEN jsonb_path_query_array(value, '$.keyvalue().key')
                                              ELSE '[]' || nullif(value, 'null') END) AS entry (name)
         WHERE key IN ('columns', 'exclude', 'mask', 'hidden', 'include', 'entity_id')
    ), described AS MATERIALIZED (
        -- "apiKeyNew" has the words "_api_key_new_", and the stem "_api_key_".
        SELECT c.name COLLATE "C" AS name, place, inputs, is_new IS TRUE AS is_new, words,
               regexp_replace(words, '_(new|old|tmp|temp|copy|backup|bak|prev|previous|legacy|orig|original|v_[0-9]+)(?=_)', '', 'g')
                   AS stem,
               ARRAY(SELECT key FROM named WHERE named.name = c.name) AS keys,
               CASE WHEN t.typcategory IN ('B', 'D') THEN 'flag or time'
                    WHEN t.typcategory = 'S' OR base IN ('bytea', 'json', 'jsonb') THEN 'text'
                    WHEN base = 'uuid' THEN 'uuid' ELSE 'other' END AS kind
          FROM ROWS FROM (jsonb_to_recordset(columns) AS (name text, type oid, inputs text[], is_new boolean))
               WITH ORDINALITY AS c (name, type, inputs, is_new, place)
          LEFT JOIN pg_type AS whole ON whole.oid = c.type
          LEFT JOIN pg_type AS t ON t.oid = CASE whole.typcategory WHEN 'A' THEN whole.typelem ELSE whole.oid END,
               format_type(coalesce(nullif(t.typbasetype, 0), t.oid), NULL) AS base,
               lower(regexp_replace(concat('_', c.name, '_') COLLATE "C", '(?<=[a-z])(?=[A-Z0-9])|(?<=[A-Z]{2})(?=[A-Z][a-z])|[ .-]',
                                    '_', 'g')) AS words
    ), by_name AS (
        SELECT name FROM described, translate(lower(table_name COLLATE "C"), '_ .-', '') AS place_name
         WHERE 'hidden' = ANY (keys)
            OR kind <> 'flag or time'
               AND replace(words, '_', '') ~ '(password|passwd|passwordhash|passworddigest|secret|token|apikey|secretkey|privatekey)$'
            -- "token_hash" is a secret, and "token_count" is not, so a word inside the name counts only for text and bytes.
            OR kind = 'text'
               AND words ~ ('_(pass(word|wd|phrase|code)s?|pwd?|secrets?|tokens?|jwt|cookies?|credentials?|salt|t?otp|cv[vc]'
                            || '|(api|access|auth|private|signing|encrypt(ion|ed)|hmac|ssh|session|license|share|stripe)_keys?'
                            || '|(activation|backup|confirmation|mfa|pin|recovery|remember|reset|verification)_(codes?|key|digest|hash)'
                            || '|key_auth|session_data|auth_config|auth(orization)?_code|code_verifier|security_answer'
                            || '|connection_string)_|^_(user_)?pass_$')
               AND words !~ '_policy_|_(type|method|flow|count|usage|token_url)_$'
            -- In a table such as "tokens", the secret has a name that means nothing by itself.
            OR kind IN ('text', 'uuid')
               AND (place_name ~ ('token|secret|credential|password|session|apikey|accesskey|totp|oauth|authenticator'
                                  || '|emailconfirmation|^verifications?$')
                    AND words ~ '_(value|key|code|hash|digest)_$|^_(data|parent)_$' AND words !~ '_(country_code|public_key)_$'
                    OR place_name ~ 'session' AND kind = 'text' AND words = '_session_id_'
                    OR place_name ~ 'invit' AND words ~ '^_(key|code)_$'
                    OR place_name ~ 'config|settings|clientattributes' AND words ~ '^_(serialized_)?value_$')
            OR kind = 'text' AND 'entity_id' = ANY (keys)
               AND (words ~ '^_sid_$|_session_?id_$' OR place_name ~ '(session|token|apikey)s?$' AND words = '_id_')
    ), sources AS (
        -- The key is in every event anyway.
        SELECT name, stem FROM described
         WHERE (keys && '{exclude, mask}' OR name IN (TABLE by_name)) AND NOT keys && '{include, columns, entity_id}'
    ), copies AS (
        -- The author of a rule has seen "iban_country" beside "iban", but not a column that was added later.
        SELECT c.name FROM described AS c JOIN sources AS s ON s.name <> c.name AND s.stem <> '_'
         WHERE c.stem = s.stem AND c.stem <> c.words
            OR is_new AND kind <> 'flag or time' AND strpos(c.words, s.stem) > 0 AND (kind = 'text' OR c.words !~ '_(id|count)_$')
    )
    SELECT name::text, NOT keys && '{exclude, mask, include, entity_id}' AND NOT EXISTS (SELECT FROM named WHERE key = 'columns')
      FROM described
     WHERE name IN (TABLE by_name) OR name IN (TABLE copies) OR inputs && ARRAY(SELECT name FROM sources UNION TABLE copies)
     ORDER BY place
$$;
COMMENT ON FUNCTION outbox.secret_columns IS
    'Internal. Returns the columns that may hold a secret, and whether each is hidden because the rule does not name it.';

