# For prometheus-sql-exporter. Its role needs pg_monitor. It exports all of outbox.metrics() as one family, sql_outbox;
# sql_exporter_scrape.yaml restores the names that the alerts and the dashboard use.
jobs:
  - name: outbox_relay
    interval: 15s
    connections: ['postgres://prometheus@localhost/app?sslmode=disable']    # one per database, also with the SQL edition
    queries:
      - name: outbox
        help: A sample of outbox.metrics(), named in the label metric.
        labels: [metric, relay, lane, inbox, state, queue, table, severity, kind, le]
        values: [value]
        query: |
          SELECT part[1] AS metric, part[3]::float8 AS value, labels.*
            FROM string_to_table(outbox.metrics() || format('outbox_sampled_at{} %s', extract(epoch FROM now())), E'\n') AS line,
                 regexp_match(line, '^(\w+)\{(.*)\} (\S+)$') AS part,
                 jsonb_to_record(
                     '{"relay": "", "lane": "", "inbox": "", "state": "", "queue": "", "table": "", "severity": "", "kind": "", "le": ""}'
                     || ('{' || regexp_replace(part[2], '(\w+)=("(?:[^"\\]|\\.)*")', '"\1":\2', 'g') || '}')::jsonb)
                 AS labels (relay text, lane text, inbox text, state text, queue text, "table" text, severity text, kind text, le text)
           WHERE part IS NOT NULL
