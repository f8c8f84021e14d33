# Queries for Debian's prometheus-postgres-exporter (--extend.query-path): the metrics of outbox.metrics(), under the same
# names. Its role needs pg_monitor. One exporter watches one database.
outbox_lane:
  query: |
    SELECT current_database() AS database, relay, lane,
           published AS published_total, confirmed AS confirmed_total, returned AS returned_total, refused AS refused_total,
           republished AS republished_total, filtered AS filtered_total, discarded AS discarded_total, order_breaks AS order_breaks_total,
           reconnects AS reconnects_total, bytes AS bytes_total, in_flight, claimed, backlog,
           coalesce(extract(epoch FROM clock_timestamp() - oldest_claim), 0) AS oldest_claim_seconds,
           coalesce(extract(epoch FROM clock_timestamp() - oldest_pending), 0) AS oldest_pending_seconds,
           coalesce(memory, 0) AS memory_bytes
      FROM outbox.stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - lane: {usage: "LABEL", description: "Lane"}
    - published_total: {usage: "COUNTER", description: "Messages handed to the broker, repeats included."}
    - confirmed_total: {usage: "COUNTER", description: "Messages that the broker confirmed and at least one queue took."}
    - returned_total: {usage: "COUNTER", description: "Messages that came back because no queue takes them."}
    - refused_total: {usage: "COUNTER", description: "Messages that the broker refused."}
    - republished_total: {usage: "COUNTER", description: "Messages published again whose first publication may have been delivered."}
    - filtered_total: {usage: "COUNTER", description: "Events that the relay's filter left out."}
    - discarded_total: {usage: "COUNTER", description: "Events given up: by hand, as no queue took them, or above max_retained."}
    - order_breaks_total: {usage: "COUNTER", description: "Events confirmed after a later one of their key."}
    - reconnects_total: {usage: "COUNTER", description: "Connections after the first."}
    - bytes_total: {usage: "COUNTER", description: "Bodies published."}
    - in_flight: {usage: "GAUGE", description: "Messages published and not yet confirmed."}
    - claimed: {usage: "GAUGE", description: "Events read and not yet settled."}
    - backlog: {usage: "GAUGE", description: "Events not yet settled, estimated beyond 100,000."}
    - oldest_claim_seconds: {usage: "GAUGE", description: "Since the oldest claimed event was read; 0: there is none."}
    - oldest_pending_seconds: {usage: "GAUGE", description: "Since the oldest event of the backlog was committed; 0: there is none."}
    - memory_bytes: {usage: "GAUGE", description: "The worker's own memory."}

outbox_lane_state:
  query: SELECT current_database() AS database, relay, lane, state, 1 AS info FROM outbox.stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - lane: {usage: "LABEL", description: "Lane"}
    - state: {usage: "LABEL", description: "State"}
    - info: {usage: "GAUGE", description: "The state that the lane is in."}

outbox_lane_sender:
  query: |
    SELECT current_database() AS database, part[1]::jsonb #>> '{}' AS relay, part[2] AS lane, part[3]::float8 AS failures_total
      FROM regexp_matches(outbox.metrics(), '^outbox_lane_sender_failures_total.*,relay=(".*"),lane="(.*)"} (.*)$', 'gn') AS part
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - lane: {usage: "LABEL", description: "Lane"}
    - failures_total: {usage: "COUNTER", description: "Sender processes that crashed, hung or could not be started."}

# Histograms: an array of bounds, and with the same name and an ending the counts, the sum and the total.
outbox_lane_delay:
  query: |
    SELECT current_database() AS database, relay, lane,
           seconds, delays AS seconds_bucket, delay_sum AS seconds_sum, events AS seconds_count
      FROM outbox.delay_stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - lane: {usage: "LABEL", description: "Lane"}
    - seconds: {usage: "HISTOGRAM", description: "From capture to confirm, of each event."}

outbox_lane_commit_delay:
  query: |
    SELECT current_database() AS database, relay, lane,
           seconds, commit_delays AS seconds_bucket, commit_delay_sum AS seconds_sum, events AS seconds_count
      FROM outbox.delay_stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - lane: {usage: "LABEL", description: "Lane"}
    - seconds: {usage: "HISTOGRAM", description: "From commit to confirm, of each event."}

outbox_relay:
  query: SELECT current_database() AS database, relay, parked, dead FROM outbox.stats() WHERE lane = 0
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - parked: {usage: "GAUGE", description: "Events set aside, which will be sent."}
    - dead: {usage: "GAUGE", description: "Events given up, which somebody has to decide about."}

outbox_queue:
  query: |
    SELECT current_database() AS database, relay, queue, messages FROM outbox.queue_stats()
     WHERE messages IS NOT NULL AND seen_at > clock_timestamp() - interval '1 minute'
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - relay: {usage: "LABEL", description: "Relay"}
    - queue: {usage: "LABEL", description: "Queue"}
    - messages: {usage: "GAUGE", description: "Messages ready in a queue that the relay watches."}

outbox_log:
  query: SELECT current_database() AS database, outbox.log_size() AS bytes
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - bytes: {usage: "GAUGE", description: "The log on disk, with indexes."}

outbox_capture:
  query: |
    SELECT current_database() AS database,
           coalesce((pg_identify_object('pg_class'::regclass, target, 0)).identity, '') AS table, events AS events_total,
           failures AS failures_total, suppressed AS suppressed_total, oversized AS oversized_total
      FROM outbox.capture_stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - table: {usage: "LABEL", description: "Table"}
    - events_total: {usage: "COUNTER", description: "Events written."}
    - failures_total: {usage: "COUNTER", description: "Changes that went on without their events."}
    - suppressed_total: {usage: "COUNTER", description: "Changes that outbox.capture_off() let go by."}
    - oversized_total: {usage: "COUNTER", description: "Events whose payload was left out for its size."}

outbox_inbox:
  query: |
    SELECT current_database() AS database, inbox, received AS received_total, handled AS handled_total,
           duplicates AS duplicates_total, filtered AS filtered_total, failed AS failed_total, parked, dead
      FROM outbox.inbox_stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - inbox: {usage: "LABEL", description: "Inbox"}
    - received_total: {usage: "COUNTER", description: "Messages taken from the queue."}
    - handled_total: {usage: "COUNTER", description: "Events whose handler committed."}
    - duplicates_total: {usage: "COUNTER", description: "Events skipped because their ID was known."}
    - filtered_total: {usage: "COUNTER", description: "Events excluded by the filter."}
    - failed_total: {usage: "COUNTER", description: "Failed handler calls and undecodable messages."}
    - parked: {usage: "GAUGE", description: "Events that wait for a retry."}
    - dead: {usage: "GAUGE", description: "Dead letters."}

outbox_pull:
  query: |
    SELECT current_database() AS database, source AS table, pulled AS pulled_total, duplicates AS duplicates_total,
           errors AS errors_total, dead, extract(epoch FROM lag)::float8 AS lag_seconds
      FROM outbox.pull_stats()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - table: {usage: "LABEL", description: "Foreign table"}
    - pulled_total: {usage: "COUNTER", description: "Rows that became events."}
    - duplicates_total: {usage: "COUNTER", description: "Rows that were read again."}
    - errors_total: {usage: "COUNTER", description: "Failures to reach, read or change the source."}
    - dead: {usage: "GAUGE", description: "Invalid rows."}
    - lag_seconds: {usage: "GAUGE", description: "Since the source last had no backlog."}

outbox_webhook:
  query: |
    SELECT current_database() AS database, state, count(*) AS endpoints, sum(backlog) AS backlog, sum(dead) AS dead
      FROM outbox.webhooks GROUP BY state
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - state: {usage: "LABEL", description: "State"}
    - endpoints: {usage: "GAUGE", description: "Webhooks in this state."}
    - backlog: {usage: "GAUGE", description: "Their pending deliveries."}
    - dead: {usage: "GAUGE", description: "Their dead deliveries."}

outbox_health:
  query: |
    SELECT DISTINCT current_database() AS database, severity, problem AS kind, coalesce(relay, '') AS relay,
           coalesce(lane::text, '') AS lane, 1 AS problem
      FROM outbox.problems()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - severity: {usage: "LABEL", description: "degraded or failing"}
    - kind: {usage: "LABEL", description: "What is wrong"}
    - relay: {usage: "LABEL", description: "Relay"}
    - lane: {usage: "LABEL", description: "Lane"}
    - problem: {usage: "GAUGE", description: "1 for everything that is wrong now (outbox.problems())."}

outbox:
  query: |
    SELECT current_database() AS database, CASE status WHEN 'ok' THEN 0 WHEN 'degraded' THEN 1 ELSE 2 END AS health
      FROM outbox.health()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - health: {usage: "GAUGE", description: "0: ok, 1: degraded, 2: failing (outbox.health())."}

outbox_scheduled:
  query: |
    SELECT current_database() AS database, count(deliver_at) AS events,
           extract(epoch FROM now() - least(min(deliver_at), now())) AS overdue_seconds
      FROM outbox.scheduled
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - events: {usage: "GAUGE", description: "Events that wait for their time."}
    - overdue_seconds: {usage: "GAUGE", description: "Since the oldest of them was due; 0: none is."}
