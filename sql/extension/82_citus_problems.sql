
-- The problems of a Citus cluster's workers, for its coordinator.

-- The coordinator connects as a superuser, but shows the result to pg_monitor. Some errors are hidden from that role.
CREATE OR REPLACE FUNCTION outbox.node_report(max_delay interval) RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $$
DECLARE
    hash CONSTANT text := outbox.shared_config_hash();
BEGIN
    SET LOCAL ROLE pg_monitor;
    RETURN jsonb_build_object('hash', hash, 'paused', (SELECT jsonb_agg(name) FROM outbox.webhooks WHERE state = 'paused'),
                              'problems', (SELECT jsonb_agg(p) FROM outbox.problems(max_delay) AS p));
END
$$;
COMMENT ON FUNCTION outbox.node_report IS 'Internal. Returns the problems and paused webhooks of this Citus worker, and the hash of its configuration.';

CREATE OR REPLACE FUNCTION outbox.node_problems(max_delay interval) RETURNS SETOF outbox.problem
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET intervalstyle = 'iso_8601' AS $$
BEGIN
    IF NOT outbox.is_citus_coordinator() OR pg_is_in_recovery() THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH nodes AS MATERIALIZED (
        SELECT format('node %s:%s', nodename, nodeport) AS node, success, result, CASE WHEN success THEN result::jsonb END AS report
          FROM run_command_on_workers(format('SELECT outbox.node_report(%L)', max_delay))
    )
    SELECT 'failing', 'node unavailable', NULL, NULL::smallint, concat(node, ': ', result) FROM nodes WHERE NOT success
    UNION ALL
    SELECT 'failing', 'node differs', NULL, NULL, concat(node, ' has other destinations, secrets or grants than the coordinator')
      FROM nodes WHERE report ->> 'hash' <> (SELECT outbox.shared_config_hash())
    UNION ALL
    -- A paused webhook is no problem in itself, but the coordinator's view would hide this one.
    SELECT 'degraded', 'paused', NULL, NULL, format('%s: %s of the webhooks that are active on the coordinator, such as "%s"', node, count(*), min(name))
      FROM nodes JOIN outbox.webhooks ON report -> 'paused' ? name AND state <> 'paused' GROUP BY node
    UNION ALL
    SELECT p.severity, p.problem, p.relay, p.lane, concat_ws(': ', node, p.detail)
      FROM nodes, jsonb_populate_recordset(NULL::outbox.problem, nullif(report -> 'problems', 'null')) AS p;
END
$$;
COMMENT ON FUNCTION outbox.node_problems IS 'Internal. The part of outbox.problems() that concerns the workers of a Citus cluster.';
