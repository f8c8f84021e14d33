# promtool test rules monitoring/alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: health that is failing is told after a minute, whatever the problem is and even if none has a name
    interval: 1m
    input_series:
      - series: 'outbox_health{database="app"}'
        values: '0x5 2x10 1x30'
      - series: 'outbox_health_problem{database="app",severity="failing",kind="broker away",relay="default",lane="0"}'
        values: '_x5 1 _ 1 _ 1 _ 1 stale'
    alert_rule_test:
      - {eval_time: 5m, alertname: OutboxFailing}
      - eval_time: 8m
        alertname: OutboxFailing
        exp_alerts:
          - exp_labels: {severity: critical, database: app}
            exp_annotations:
              summary: 'Events of app are late or lost'
              description: 'For the reasons, run SELECT * FROM outbox.health().'
              runbook_url: 'docs/how-to/troubleshooting.md'
      - {eval_time: 20m, alertname: OutboxFailing}

  - name: dead events, a failing archive and capture failures are told after five minutes, each by itself
    interval: 1m
    input_series:
      - series: 'outbox_health{database="app"}'
        values: '1x40'
      - series: 'outbox_health_problem{database="app",severity="degraded",kind="dead events",relay="default"}'
        values: '1x12 stale'
      - series: 'outbox_health_problem{database="app",severity="degraded",kind="archive fails"}'
        values: '1x20 stale'
      - series: 'outbox_health_problem{database="app",severity="degraded",kind="capture failures"}'
        values: '1x3 stale'
    alert_rule_test:
      - {eval_time: 4m, alertname: OutboxDegraded}
      - eval_time: 10m
        alertname: OutboxDegraded
        exp_alerts:
          - exp_labels: {severity: warning, database: app, kind: dead events, relay: default}
            exp_annotations:
              summary: 'outbox_relay is degraded in app: dead events (default)'
              description: 'For details, run SELECT * FROM outbox.problems().'
              runbook_url: 'docs/how-to/troubleshooting.md#dead-events'
          - exp_labels: {severity: warning, database: app, kind: archive fails}
            exp_annotations:
              summary: 'outbox_relay is degraded in app: archive fails'
              description: 'For details, run SELECT * FROM outbox.problems().'
              runbook_url: 'docs/how-to/troubleshooting.md#archive-fails'
      - {eval_time: 30m, alertname: OutboxDegraded}

  - name: a backlog is told when it is large and grows, and not when it is large and falls
    interval: 1m
    input_series:
      - series: 'outbox_health{database="app"}'
        values: '0x90'
      - series: 'outbox_lane_backlog{database="app",relay="default",lane="0"}'
        values: '0+1000x40 40000-1000x40'
      - series: 'outbox_lane_backlog{database="app",relay="small",lane="0"}'
        values: '0+10x80'
      - series: 'outbox_lane_backlog{database="app",relay="resting",lane="0"}'
        values: '0+1000x80'
      - series: 'outbox_lane_state_info{database="app",relay="resting",lane="0",state="paused"}'
        values: '1x80'
    alert_rule_test:
      - {eval_time: 15m, alertname: OutboxBacklogGrows}
      - eval_time: 30m
        alertname: OutboxBacklogGrows
        exp_alerts:
          - exp_labels: {severity: warning, database: app, relay: default}
            exp_annotations:
              summary: 'Relay default of app falls behind: 30k events wait'
              description: 'outbox.stats() shows what its lanes wait for. Consider batches or more lanes.'
              runbook_url: 'docs/how-to/troubleshooting.md#behind'
      - {eval_time: 60m, alertname: OutboxBacklogGrows}

  - name: a backlog is that of one server, not the sum of two with a database of the same name
    interval: 1m
    input_series:
      - series: 'outbox_health{instance="one",database="app"}'
        values: '0x90'
      - series: 'outbox_lane_backlog{instance="one",database="app",relay="default",lane="0"}'
        values: '0+200x60'
      - series: 'outbox_lane_backlog{instance="two",database="app",relay="default",lane="0"}'
        values: '0+100x60'
      - series: 'outbox_lane_backlog{instance="two",database="app",relay="default",lane="1"}'
        values: '0+100x60'
    alert_rule_test:
      - {eval_time: 45m, alertname: OutboxBacklogGrows}

  - name: silence is told, too
    interval: 1m
    input_series:
      - series: 'outbox_health{database="app"}'
        values: '0x10 stale'
    alert_rule_test:
      - {eval_time: 10m, alertname: OutboxUnwatched}
      - eval_time: 20m
        alertname: OutboxUnwatched
        exp_alerts:
          - exp_labels: {severity: critical, database: app}
            exp_annotations:
              summary: 'No metrics from outbox_relay in app'
              description: 'The database or the exporter is down, or the exporter has lost its privileges.'
              runbook_url: 'docs/how-to/troubleshooting.md#outboxunwatched'

  - name: silence of one database among others is told, for a day
    interval: 1m
    input_series:
      - series: 'outbox_health{database="app"}'
        values: '0x1600'
      - series: 'outbox_health{database="gone"}'
        values: '0x100 stale'
    alert_rule_test:
      - {eval_time: 100m, alertname: OutboxUnwatched}
      - eval_time: 25h
        alertname: OutboxUnwatched
        exp_alerts:
          - exp_labels: {severity: critical, database: gone}
            exp_annotations:
              summary: 'No metrics from outbox_relay in gone'
              description: 'The database or the exporter is down, or the exporter has lost its privileges.'
              runbook_url: 'docs/how-to/troubleshooting.md#outboxunwatched'
      - {eval_time: 26h, alertname: OutboxUnwatched}

  - name: silence of one server is told, also if another one has a database of the same name
    interval: 1m
    input_series:
      - series: 'outbox_health{instance="one",database="app"}'
        values: '0x300'
      - series: 'outbox_health{instance="two",database="app"}'
        values: '0x100 stale'
    alert_rule_test:
      - {eval_time: 100m, alertname: OutboxUnwatched}
      - eval_time: 120m
        alertname: OutboxUnwatched
        exp_alerts:
          - exp_labels: {severity: critical, instance: two, database: app}
            exp_annotations:
              summary: 'No metrics from outbox_relay in app'
              description: 'The database or the exporter is down, or the exporter has lost its privileges.'
              runbook_url: 'docs/how-to/troubleshooting.md#outboxunwatched'

  - name: a server or exporter that goes down in its first minutes is told within minutes, and until it is back
    interval: 1m
    input_series:
      - {series: 'outbox_health{job="outbox_relay",instance="one",database="app"}', values: '0x3100'}
      - {series: 'outbox_health{job="outbox_relay",instance="two",database="app"}', values: '0x3 stale _x2995 0x100'}
      - {series: 'up{job="outbox_relay",instance="two"}', values: '1x3 0x2995 1x100'}
      - {series: 'outbox_health{job="outbox_relay",instance="three",database="app"}', values: '0x3 stale _x2995 0x100'}
      - {series: 'pg_up{job="outbox_relay",instance="three"}', values: '1x3 0x2995 1x100'}
    alert_rule_test:
      - {eval_time: 3m, alertname: OutboxUnwatched}
      - eval_time: 10m
        alertname: OutboxUnwatched
        exp_alerts: &both
          - exp_labels: {severity: critical, job: outbox_relay, instance: two, database: app}
            exp_annotations: &unwatched
              summary: 'No metrics from outbox_relay in app'
              description: 'The database or the exporter is down, or the exporter has lost its privileges.'
              runbook_url: 'docs/how-to/troubleshooting.md#outboxunwatched'
          - exp_labels: {severity: critical, job: outbox_relay, instance: three, database: app}
            exp_annotations: *unwatched
      - {eval_time: 49h, alertname: OutboxUnwatched, exp_alerts: *both}
      - {eval_time: 3002m, alertname: OutboxUnwatched}

  - name: an exporter that has never answered is told, with a link to the published manual
    interval: 1m
    external_labels: {outbox_manual: 'https://wiki.example.com/outbox'}
    input_series:
      - {series: 'outbox_health{job="outbox_relay",instance="one",database="app"}', values: '0x20'}
      - {series: 'up{job="outbox_relay",instance="two"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: OutboxUnwatched
        exp_alerts:
          - exp_labels: {severity: critical, job: outbox_relay, instance: two}
            exp_annotations:
              summary: 'No metrics from outbox_relay'
              description: 'The database or the exporter is down, or the exporter has lost its privileges.'
              runbook_url: 'https://wiki.example.com/outbox/how-to/troubleshooting.md#outboxunwatched'

  - name: a Prometheus without any metrics of outbox_relay is told
    alert_rule_test:
      - eval_time: 10m
        alertname: OutboxUnwatched
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'No metrics from outbox_relay'
              description: 'The database or the exporter is down, or the exporter has lost its privileges.'
              runbook_url: 'docs/how-to/troubleshooting.md#outboxunwatched'
