-- Who may do what: nothing is granted to the public, monitoring to pg_monitor.
BEGIN;
CREATE EXTENSION pgtap;
SELECT no_plan();

SELECT results_eq($$
    SELECT p.oid::regprocedure::text FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) AS a
     WHERE p.pronamespace = 'outbox'::regnamespace AND a.grantee = 0 ORDER BY p.proname$$,
    ARRAY['outbox.ack_events(text,uuid[],uuid,text)',
          'outbox.capture()', 'outbox.capture_list()', 'outbox.is_hypertable(regclass)',
          'outbox.note_other_nodes()', 'outbox.purposes()', 'outbox.receive(text,integer,interval)'],
    'PUBLIC can execute only the trigger functions, which new partitions need, two functions of views, the list of purposes, '
    'and those that check the option consumer themselves');
SELECT is_empty($$
    SELECT c.relname, a.privilege_type FROM pg_class c, aclexplode(c.relacl) AS a
     WHERE c.relnamespace = 'outbox'::regnamespace AND a.grantee = 0$$, 'PUBLIC has no privilege on any table or view');
SELECT is_empty($$
    SELECT a.privilege_type FROM pg_namespace n, aclexplode(n.nspacl) AS a
     WHERE n.nspname = 'outbox' AND a.grantee = 0$$, 'PUBLIC has no privilege on the schema');

SELECT is_empty($$
    SELECT p.oid::regprocedure FROM pg_proc p
     WHERE p.pronamespace = 'outbox'::regnamespace AND p.prosqlbody IS NULL
       AND p.proname NOT IN ('track', 'alter_rule', 'untrack', 'adopt', 'adopted_row', 'capture', 'capture_list', 'commit_time', 'drain_destination', 'lane_of', 'state_of', 'claimed_at', 'claim_count', 'processed_at')
       AND NOT coalesce(p.proconfig @> ARRAY['search_path=pg_catalog, pg_temp'], false)$$,
    'every function has a fixed search_path, but track, alter_rule, untrack and adopt, which pass the session''s on to the users'' triggers, drain_destination, which could not end its transaction, and those called for each row, which a SET would cost more than they do: they look no unqualified name up, or fix the path themselves');
SELECT is(ARRAY(SELECT p.proname FROM pg_proc p WHERE p.pronamespace = 'outbox'::regnamespace AND p.prosecdef ORDER BY 1)::text,
    '{asyncapi,breaking_changes,cancel_job,declare_queue,delay_stats,destination_status,discard_dead,distribute_config,drop_inbox,drop_webhook,emit,event_schema,events_to_carry,find_relay,health,history,inbox_stats,kept_by,log_size,metrics,overflow_to_carry,pause_destination,ping_webhook,problems,problems_with_kind,pull_stats,queue_stats,register_schema,replay,resend,reset_stats,resume_destination,resume_restored,retry_now,rotate_webhook_secret,skip_event,stats,trace,trace_entity,trace_event,trace_row,unpack_carried_events,unsettled,unsettled_in,verify}', 'only these functions run as their owner');

CREATE ROLE outbox_test_monitor IN ROLE pg_monitor;
CREATE ROLE outbox_test_nobody;
CREATE ROLE outbox_test_application;
CREATE TABLE public.outbox_test (id int PRIMARY KEY, name text);
GRANT INSERT ON public.outbox_test TO outbox_test_application;

SET ROLE outbox_test_monitor;
SELECT lives_ok('SELECT * FROM outbox.stats()', 'pg_monitor reads the statistics');
SELECT lives_ok('SELECT * FROM outbox.stat_relay', 'pg_monitor reads the view over them');
SELECT lives_ok('SELECT * FROM outbox.capture_stats()', 'pg_monitor reads what capture counts');
SELECT lives_ok('SELECT * FROM outbox.health()', 'pg_monitor asks whether all is well');
SELECT lives_ok('SELECT * FROM outbox.rules', 'pg_monitor reads the rules');
SELECT throws_ok('SELECT * FROM outbox.event', '42501', NULL, 'pg_monitor does not read events: they hold the rows of tables');
SELECT throws_ok('SELECT * FROM outbox.events_to_carry()', '42501', NULL, 'nor those that a dump carries');
SELECT throws_ok('SELECT * FROM outbox.capture_failure', '42501', NULL, 'nor failures: they hold rows, too, and unmasked');
SELECT throws_ok($$SELECT outbox.reconcile('pg_class')$$, '42501', NULL, 'pg_monitor does not reconcile');
SELECT throws_ok('SELECT outbox.reclaim()', '42501', NULL, 'pg_monitor does not reclaim');
SELECT throws_ok('SELECT * FROM outbox.parked', '42501', NULL, 'nor read parked events: they hold the rows of tables, too');
SELECT throws_ok('SELECT * FROM outbox.blocked_keys', '42501', NULL, 'nor the keys that wait');
SELECT lives_ok('SELECT * FROM outbox.destinations', 'pg_monitor lists the destinations');
SELECT throws_ok('SELECT * FROM outbox.dead_letters', '42501', NULL, 'but not their dead letters, which have payloads and errors');
SELECT throws_ok('SELECT * FROM outbox.retries', '42501', NULL, 'nor the errors of events that wait for a retry');
SELECT throws_ok(format('SELECT %s', call), '42501', NULL, format('nor call %s', call))
  FROM unnest(ARRAY[$$outbox.retry_now('relay', 'default')$$, $$outbox.pause_relay('default', NULL)$$,
                    $$outbox.skip_event('relay', 'default', gen_random_uuid()::text)$$, 'outbox.reset_stats()',
                    $$outbox.resend('relay', 'default')$$, $$outbox.discard_dead('relay', 'default', older_than => '0')$$,
                    'outbox.trace_event(gen_random_uuid())', $$outbox.trace_entity('a', '1')$$, $$outbox.trace_row('pg_class', '1')$$]) AS call;
RESET ROLE;

CREATE ROLE outbox_test_operator;
GRANT USAGE ON SCHEMA outbox TO outbox_test_operator;
GRANT SELECT ON outbox.destinations, outbox.dead_letters, outbox.retries TO outbox_test_operator;
GRANT EXECUTE ON FUNCTION outbox.stats, outbox.inbox_stats, outbox.pull_stats, outbox.resend, outbox.discard_dead, outbox.trace_event,
    outbox.trace_entity TO outbox_test_operator;
SET ROLE outbox_test_operator;
SELECT lives_ok(format('SELECT * FROM outbox.%s', call), format('an operator needs only grants for %s', call))
  FROM unnest(ARRAY['destinations', 'dead_letters', 'retries', $$resend('relay', 'default')$$, $$discard_dead('relay', 'default', older_than => '0')$$,
                    'trace_event(gen_random_uuid())', $$trace_entity('a', '1')$$]) AS call;
RESET ROLE;

CREATE ROLE outbox_test_support IN ROLE pg_monitor;
GRANT SELECT ON outbox.outbox, outbox.event, outbox.parked TO outbox_test_support;
SET ROLE outbox_test_monitor;
SELECT throws_ok('SELECT * FROM outbox.outbox', '42501', NULL, 'nor what has become of each event');
SELECT lives_ok('SELECT * FROM outbox.trace(gen_random_uuid())', 'but where one of them is');
SET ROLE outbox_test_support;
SELECT lives_ok('SELECT * FROM outbox.outbox ORDER BY id', 'who may read events and monitor, reads what has become of them');
SELECT lives_ok($$SELECT * FROM outbox.events('default')$$, 'for any relay');
RESET ROLE;

SET ROLE outbox_test_nobody;
SELECT throws_ok('SELECT * FROM outbox.stats()', '42501', NULL, 'other roles do not read the statistics');
SELECT throws_ok('SELECT * FROM outbox.capture_stats()', '42501', NULL, 'nor what capture counts');
SELECT throws_ok($$SELECT outbox.emit('a.b', '{}')$$, '42501', NULL, 'other roles do not emit');
SELECT throws_ok($$SELECT outbox.alter_relay('default', '{}')$$, '42501', NULL, 'other roles do not change relays');
RESET ROLE;

CREATE ROLE outbox_test_loader IN ROLE pg_write_all_data;
SET ROLE outbox_test_loader;
SELECT throws_ok($$INSERT INTO outbox.archive VALUES ('{"command": "true"}')$$, '23514', NULL,
    'who may write to all tables has no command run on the server');
SELECT throws_ok($$INSERT INTO outbox.job (options, relay_id, target, owner, total) VALUES ('{}', 1, 1, 10, 0)$$, '23514', NULL,
    'nor a backfill filter run as another role');
RESET ROLE;

SELECT lives_ok($$SELECT outbox.track('public.outbox_test')$$, 'the owner of the extension tracks a table');
SET ROLE outbox_test_application;
SELECT lives_ok($$INSERT INTO public.outbox_test VALUES (1, 'one')$$,
    'a role that may write a tracked table needs no privilege on the schema outbox');
RESET ROLE;
SELECT is((SELECT count(*)::int FROM outbox.event WHERE entity_type = 'outbox_test'), 1, 'and its change is captured');

GRANT USAGE ON SCHEMA outbox TO outbox_test_application;
GRANT EXECUTE ON FUNCTION outbox.emit TO outbox_test_application;
SET ROLE outbox_test_application;
SELECT lives_ok($$SELECT outbox.emit('order.paid', '{"amount": 1}')$$, 'two grants let an application emit');
RESET ROLE;

SELECT * FROM finish();
ROLLBACK;
