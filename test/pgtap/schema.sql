-- The schema that users, backups and monitoring see.
BEGIN;
CREATE EXTENSION pgtap;
SELECT no_plan();

SELECT has_extension('outbox_relay');
SELECT tables_are('outbox', ARRAY['event', 'slice', 'slice_release', 'capture_failure', 'carried_event', 'emitted', 'installation', 'relay', 'dropped_default', 'progress', 'tally', 'parked', 'archive', 'archiving',
                                  'inbox', 'inbox_parked', 'inbox_seen', 'job', 'schema_history', 'trusted_owner',
                                  'pull', 'pull_dead', 'pull_mark', 'pull_problem', 'pull_source', 'inherited_position', 'source_rewind',
                                  'declared_queue', 'restore_protection', 'restore_pause', 'exchange_claim',
                                  'webhook', 'webhook_attempt', 'webhook_change', 'webhook_delivery', 'webhook_state',
                                  'lost_trigger', 'rewound_source', 'rule_index', 'vacated_name', 'sample', 'scheduled_event', 'undelivered', 'webhook_deferred',
                                  'webhook_overflow']
                            || ARRAY(SELECT t || '_' || i FROM unnest(ARRAY['event', 'progress', 'tally']) AS t, generate_series(0, 7) AS i));
SELECT views_are('outbox', ARRAY['rules', 'stat_relay', 'blocked_keys', 'slices', 'stat_archive', 'outbox', 'webhooks', 'webhook_attempts', 'jobs',
                                 'destinations', 'destination_counters', 'destination_state', 'dead_letters', 'retries', 'scheduled',
                                 'paused_by_restore', 'awaited_sources', 'default_exchange_users', 'overflow', 'overflow_held']);
-- An internal function need not be listed.
SELECT functions_are('outbox', ARRAY(SELECT proname FROM pg_proc WHERE obj_description(oid, 'pg_proc') LIKE 'Internal.%') || ARRAY[
    'adopt', 'adopted_row', 'alter_relay', 'alter_rule', 'archive_to',
    'capture', 'capture_list', 'capture_off', 'capture_stats', 'check_preload', 'check_server_options', 'claimed_at', 'claim_count',
    'commit_time', 'create_relay',
    'declare_queue', 'delay_stats', 'drop_relay',
    'emit', 'events',
    'find_relay', 'flush', 'force_drop_relay', 'free_disk_space',
    'grant_access', 'guard_rules',
    'health',
    'kept_by',
    'lane_of', 'lane_of_key', 'log_size',
    'max_retained', 'metrics',
    'preview', 'problems', 'processed_at',
    'queue_stats',
    'reclaim', 'reconcile', 'refuse_foreign_row', 'reset_stats', 'retention_size',
    'index_rules', 'is_compatibility_view', 'replaced_table_problems', 'rule_of',
    'skip_replicated_row', 'start_keeper', 'state_of', 'stats',
    'trace', 'track', 'track_schema', 'turn_due',
    'unsettled', 'unsettled_in', 'untrack', 'verify',
    'alter_inbox', 'create_inbox', 'drop_inbox', 'guard_handler_role', 'inbox_stats',
    'inbox_worker_stats', 'lock_inbox',
    'alter_webhook', 'create_webhook', 'drop_webhook', 'lock_webhook',
    'ping_webhook', 'rotate_webhook_secret', 'start_webhooks', 'webhook_key',
    'backfill', 'cancel_job', 'replay', 'asyncapi', 'event_schema', 'register_schema',
    'body_schema', 'breaking_changes', 'captured_types', 'check_schema', 'embed_schema',
    'any_schema_of', 'captured_types_of', 'schema_or_warning', 'tuples_in_draft_07',
    'may_publish', 'payload_columns', 'payload_schema', 'record_contract', 'value_schema',
    'apply_config', 'apply_config_entry', 'apply_config_to_default', 'apply_webhook_secrets', 'config_differences', 'config_entries', 'export_config',
    'discard_dead', 'event_uuid', 'lock_destination', 'resend', 'warn_of_no_dead_letter',
    'is_partial_truncation', 'passes_webhook_filter', 'trace_entity', 'trace_event', 'trace_row', 'trace_webhooks',
    'numbers_in_log', 'table_without_ids', 'trace_destinations', 'trace_relays',
    'half_max_backlog', 'routing_key_of', 'lanes_without_transform', 'schema_breaks',
    'capture_replicated', 'subscription_findings', 'subscription_problems',
    'skips_failed_commits', 'compare_with_source', 'capturing_tables', 'captured_subscriptions', 'stall_of', 'apply_problems',
    'copy_problems', 'mismatch_problems', 'unreplicated_problems',
    'note_filter_change', 'filter_caveat',
    'event_number', 'record_undelivered', 'undelivered_at', 'is_critical', 'has_pending_since', 'revive_deliveries', 'discard_deliveries', 'discard_parked',
    'resting_state', 'warn_if_resting', 'pause_destination', 'resume_destination', 'resume_restored', 'retry_now', 'skip_event', 'relay_to_drain', 'drain_destination',
    'ascii_json', 'sender_failures', 'receive', 'ack_events', 'schedule', 'unschedule', 'note_scheduled',
    'schedule_problems',
    'distribute_config', 'fetch_shared_config', 'is_citus_coordinator', 'citus_problems', 'node_report', 'shared_config',
    'shared_config_hash', 'shared_objects', 'hidden_by_trigger', 'note_other_nodes', 'warn_of_other_nodes',
    'history', 'next_samples', 'record_history',
    'inheritance_problems', 'is_hypertable', 'dead_letter_depth', 'queue_problems', 'certificate_problems', 'imminent_expiry',
    'destination_status', 'inbox_status', 'is_stalled', 'lane_outcomes', 'lane_status', 'only_deaths', 'pull_status', 'relay_status', 'unroutable_since', 'webhook_status',
    'is_dormant', 'lost_trigger_problems', 'trigger_problems', 'wake_workers', 'worker_problems', 'workers',
    'database_problems', 'inbox_problems', 'job_problems', 'pull_problems', 'pull_stats', 'pull_worker_stats', 'relay_kind', 'relay_problems', 'webhook_problems']::name[]);

SELECT columns_are('outbox', 'event', ARRAY['id', 'xid', 'slice', 'event_id', 'event_type', 'entity_type', 'entity_id',
    'ordering_key', 'payload', 'workspace_id', 'project_id', 'initiator_id', 'initiator_type', 'schema_version',
    'headers', 'created_at']);
SELECT is_partitioned('outbox', 'event', 'the log is partitioned by slice');
SELECT col_type_is('outbox', 'event', 'payload', 'json', 'a payload is sent byte for byte: json, not jsonb');
SELECT col_default_is('outbox', 'event', 'initiator_type', 'USER', 'an event without an initiator type is a user''s');

SELECT indexes_are('outbox', 'event_' || i, ARRAY['event_' || i || '_id', 'event_' || i || '_xid'],
                   format('slice %s has the indexes (id) and (xid), and no other: each costs its share per event', i))
  FROM generate_series(0, 7) AS i;
SELECT index_is_unique('outbox', 'event_' || i, 'event_' || i || '_id', format('ids of slice %s are unique', i))
  FROM generate_series(0, 7) AS i;

SELECT has_pk('outbox', t, format('outbox.%s has a primary key', t))
  FROM unnest(ARRAY['slice', 'capture_failure', 'emitted', 'installation', 'relay', 'progress', 'parked']) AS t;

SELECT results_eq($$SELECT slice::int FROM outbox.slice WHERE writing$$, ARRAY[0], 'exactly one slice is written: the first');
SELECT is((SELECT count(*)::int FROM outbox.slice), 8, 'the ring has eight slices');

SELECT results_eq('SELECT database_oid FROM outbox.installation',
    'SELECT oid FROM pg_database WHERE datname = current_database()',
    'the installation has one row, of this database');
SELECT throws_ok($$INSERT INTO outbox.installation (database_oid) VALUES (1)$$, '23505', NULL, 'and cannot have another');

SELECT is_empty($$
    SELECT c.relname FROM pg_class c
     WHERE c.relnamespace = 'outbox'::regnamespace AND c.relkind IN ('r', 'p', 'v') AND NOT c.relispartition
       AND obj_description(c.oid, 'pg_class') IS NULL$$, 'every table and view has a comment');
SELECT is_empty($$
    SELECT p.oid::regprocedure FROM pg_proc p
     WHERE p.pronamespace = 'outbox'::regnamespace AND obj_description(p.oid, 'pg_proc') IS NULL$$,
    'every function has a comment');

SELECT is((SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'outbox_relay'), 'pg_catalog',
    'the extension does not go when a schema of the application is dropped');
SELECT results_eq($$SELECT unnest(extconfig)::regclass::text FROM pg_extension WHERE extname = 'outbox_relay'$$,
    ARRAY['outbox.relay', 'outbox.dropped_default', 'outbox.parked', 'outbox.archive',
          'outbox.inbox', 'outbox.inbox_seen', 'outbox.inbox_parked', 'outbox.webhook', 'outbox.webhook_change',
          'outbox.webhook_state', 'outbox.webhook_attempt', 'outbox.webhook_delivery', 'outbox.schema_history',
          'outbox.pull', 'outbox.pull_dead', 'outbox.webhook_deferred', 'outbox.lost_trigger', 'outbox.scheduled_event',
          'outbox.vacated_name', 'outbox.restore_protection', 'outbox.declared_queue', 'outbox.trusted_owner',
          'outbox.capture_failure', 'outbox.emitted', 'outbox.pull_source', 'outbox.carried_event', 'outbox.webhook_overflow'],
    'a dump carries relays, undelivered, parked and dead events, and where to archive, and neither the log nor its positions');
SELECT is((SELECT extrelocatable FROM pg_extension WHERE extname = 'outbox_relay'), false, 'the extension stays in its schema');
SELECT sequences_are('outbox', ARRAY['relay_id'], 'no sequence but that of relays: lastval() belongs to the application');

SELECT * FROM finish();
ROLLBACK;
