
-- The problems of a Citus cluster's workers, for its coordinator.

CREATE OR REPLACE FUNCTION outbox.hidden_by_trigger(rule jsonb) RETURNS jsonb
    LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object('exclude', nullif(rule -> 'exclude', '[]'), 'mask', nullif(rule -> 'mask', '{}'),
                                                'hidden', rule -> 'hidden'))
$$;
COMMENT ON FUNCTION outbox.hidden_by_trigger IS 'Internal. Returns the keys of a trigger''s rule that hide columns.';

-- The coordinator connects as a superuser, but shows the result to pg_monitor. Some errors are hidden from that role.
CREATE OR REPLACE FUNCTION outbox.node_report(max_delay interval) RETURNS jsonb
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $$
DECLARE
    hash CONSTANT text := outbox.shared_config_hash();
    -- Each shard has its own copy of the rule. A shard that has moved away may still exist, but has no placement here.
    shards CONSTANT jsonb := (
        SELECT jsonb_agg(DISTINCT jsonb_build_object('target', logicalrelid::text, 'hidden', outbox.hidden_by_trigger(rule),
                                                     'trigger_name', substring(trigger_name FROM '^(.*)_')))
          FROM pg_dist_shard JOIN pg_dist_placement USING (shardid) JOIN pg_dist_local_group USING (groupid)
          JOIN outbox.rules ON split_part(trigger_name, '_', -1) = shardid::text);
BEGIN
    SET LOCAL ROLE pg_monitor;
    RETURN jsonb_build_object('hash', hash, 'paused', (SELECT jsonb_agg(name) FROM outbox.webhooks WHERE state = 'paused'),
                              'shards', shards, 'problems', (SELECT jsonb_agg(p) FROM outbox.problems_with_kind(max_delay) AS p));
END
$$;
COMMENT ON FUNCTION outbox.node_report IS
    'Internal. Returns the problems and paused webhooks of this Citus worker, what its shards hide, and the hash of its configuration.';

CREATE OR REPLACE FUNCTION outbox.citus_problems(max_delay interval)
    RETURNS TABLE (kind text, severity text, problem text, relay text, lane smallint, detail text)
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET intervalstyle = 'iso_8601' AS $$
#variable_conflict use_column
BEGIN
    IF NOT outbox.is_citus_coordinator() OR pg_is_in_recovery() THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH nodes AS MATERIALIZED (
        SELECT format('node %s:%s', nodename, nodeport) AS node, success, result, CASE WHEN success THEN result::jsonb END AS report
          FROM run_command_on_workers(format('SELECT outbox.node_report(%L)', max_delay))
    )
    SELECT NULL::text, 'failing', 'node unavailable', NULL, NULL::smallint, concat(node, ': ', result) FROM nodes WHERE NOT success
    UNION ALL
    SELECT NULL, 'failing', 'node differs', NULL, NULL, concat(node, ' has other destinations, secrets or grants than the coordinator')
      FROM nodes WHERE report ->> 'hash' <> (SELECT outbox.shared_config_hash())
    UNION ALL
    SELECT NULL, 'failing', 'node differs', NULL, NULL,
           format('%s: a shard of %s does not hide all columns that its rule hides', node, s.target)
      FROM nodes CROSS JOIN jsonb_to_recordset(nullif(report -> 'shards', 'null')) AS s (target text, trigger_name name, hidden jsonb)
      JOIN outbox.rules AS r ON (r.target::text, r.trigger_name) = (s.target, s.trigger_name)
     WHERE NOT s.hidden @> outbox.hidden_by_trigger(r.rule) GROUP BY node, s.target
    UNION ALL
    -- A paused webhook is no problem in itself, but the coordinator's view would hide this one.
    SELECT NULL, 'degraded', 'paused', NULL, NULL, format('%s: %s of the webhooks that are active on the coordinator, such as "%s"', node, count(*), min(name))
      FROM nodes JOIN outbox.webhooks ON report -> 'paused' ? name AND state <> 'paused' GROUP BY node
    UNION ALL
    SELECT p.kind, p.severity, p.problem, p.relay, p.lane, concat_ws(': ', node, p.detail)
      FROM nodes, jsonb_to_recordset(nullif(report -> 'problems', 'null'))
           AS p (kind text, severity text, problem text, relay text, lane smallint, detail text);
END
$$;
COMMENT ON FUNCTION outbox.citus_problems IS 'Internal. The part of outbox.problems() that concerns the workers of a Citus cluster.';
