# Alerts for Prometheus. What is wrong is decided in the database, by outbox.problems(): these say how long it may last
# before somebody is told. docs/how-to/troubleshooting.md has a section for each problem. The links to it begin with
# the external label outbox_manual, if you set that to the address of your copy of docs/.
groups:
  - name: outbox_relay
    rules:
      # Whatever the problem is: one may follow another.
      - alert: OutboxFailing
        expr: outbox_health == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Events of {{ $labels.database }} are late or lost'
          description: 'For the reasons, run SELECT * FROM outbox.health().'
          runbook_url: '{{ or $externalLabels.outbox_manual "docs" }}/how-to/troubleshooting.md'

      - alert: OutboxDegraded
        expr: outbox_health_problem{severity="degraded"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'outbox_relay is degraded in {{ $labels.database }}: {{ $labels.kind }}{{ with $labels.relay }} ({{ . }}){{ end }}'
          description: 'For details, run SELECT * FROM outbox.problems().'
          runbook_url: '{{ or $externalLabels.outbox_manual "docs" }}/how-to/troubleshooting.md#{{ reReplaceAll " " "-" $labels.kind }}'

      # Before events are late, which is failing: more come in than go out.
      - alert: OutboxBacklogGrows
        expr: |
          sum without (lane) (outbox_lane_backlog) > 10000
            and sum without (lane) (deriv(outbox_lane_backlog[10m])) > 0
            unless ignoring (lane, state) outbox_lane_state_info{state="paused"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Relay {{ $labels.relay }} of {{ $labels.database }} falls behind: {{ $value | humanize }} events wait'
          description: 'outbox.stats() shows what its lanes wait for. Consider batches or more lanes.'
          runbook_url: '{{ or $externalLabels.outbox_manual "docs" }}/how-to/troubleshooting.md#behind'

      # The databases that should report. One that is silent stays among them for as long as its exporter or its server is down.
      - record: outbox:expected
        expr: outbox_health * 0 or last_over_time(outbox:expected[1d]) and on (job, instance) (up == 0 or pg_up == 0)

      # All labels count: two servers may have a database of the same name.
      # prometheus-sql-exporter keeps serving old samples when its query fails.
      - alert: OutboxUnwatched
        expr: |
          (last_over_time(outbox:expected[1d]) unless outbox_health)
            or (time() - outbox_sampled_at > 120)
            or (up{job="outbox_relay"} == 0 unless on (job, instance) last_over_time(outbox:expected[1d]))
            or absent_over_time(outbox:expected[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'No metrics from outbox_relay{{ with $labels.database }} in {{ . }}{{ end }}'
          description: 'The database or the exporter is down, or the exporter has lost its privileges.'
          runbook_url: '{{ or $externalLabels.outbox_manual "docs" }}/how-to/troubleshooting.md#outboxunwatched'
