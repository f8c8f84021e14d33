
-- Client certificates that are due for renewal.

CREATE OR REPLACE FUNCTION outbox.imminent_expiry(is_broker boolean, source text) RETURNS timestamptz
    LANGUAGE c STRICT SET search_path = pg_catalog, pg_temp
    AS 'MODULE_PATHNAME', 'outbox_imminent_expiry';
COMMENT ON FUNCTION outbox.imminent_expiry IS
    'Internal. When a client certificate expires, or null if that is not soon. The source is its PEM. For a broker, it is the '
    'name of the foreign server, or empty for outbox_relay.amqp_url.';

-- Thousands of destinations can share a certificate, so each is read once, and one row names the first to expire.
CREATE OR REPLACE FUNCTION outbox.certificate_problems() RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH users (kind, name, source) AS (
        SELECT 'webhook', name, auth ->> 'certificate' FROM outbox.webhook WHERE auth ? 'certificate' AND paused_at IS NULL
        UNION ALL
        SELECT kind, name, coalesce(options ->> 'server', '') FROM outbox.destination_state
         WHERE NOT paused AND (kind = 'inbox' OR kind = 'relay' AND outbox.relay_kind(options) = 'broker')
    ), certificates AS (
        SELECT kind, min(name) AS name, count(*) AS users, outbox.imminent_expiry(kind <> 'webhook', source) AS expiry
          FROM users GROUP BY kind, source
    )
    SELECT 'degraded', 'certificate expires', NULL, NULL::smallint,
           format('%s of the destinations, such as %s "%s", whose client certificate %s at %s', sum(users) OVER (), kind, name,
                  CASE WHEN expiry < clock_timestamp() THEN 'expired' ELSE 'expires' END, expiry)
      FROM certificates WHERE expiry IS NOT NULL ORDER BY expiry, kind, name LIMIT 1;
END $$;
COMMENT ON FUNCTION outbox.certificate_problems IS 'Internal. The part of outbox.problems() that concerns client certificates.';
