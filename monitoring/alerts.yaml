# Alerts for Prometheus. What is wrong is decided in the database, by outbox.problems(): these say how long it may last
# before somebody is told. docs/how-to/troubleshooting.md has a section for each problem.
groups:
  - name: outbox_relay
    rules:
      # Whatever the problem is: one may follow another.
      - alert: OutboxFailing
        expr: outbox_health == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Events of {{ $labels.database }} do not get out, or not in time'
          description: 'SELECT * FROM outbox.health() says why.'

      - alert: OutboxDegraded
        expr: outbox_health_problem{severity="degraded"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Somebody should look at {{ $labels.database }}: {{ $labels.kind }}{{ with $labels.relay }} ({{ if match "^inbox " $labels.kind }}inbox{{ else if match "^pull " $labels.kind }}pull{{ else }}relay{{ end }} {{ . }}){{ end }}'
          description: 'SELECT * FROM outbox.problems() says more.'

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
          description: 'More lanes, batches, or a faster broker. outbox.stats() says what its lanes wait for.'

      # All labels count: two servers may have a database of the same name.
      # prometheus-sql-exporter keeps serving old samples when its query fails.
      - alert: OutboxUnwatched
        expr: absent(outbox_health) or outbox_health offset 60m unless outbox_health or time() - outbox_sampled_at > 120
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Nothing is known of outbox_relay{{ with $labels.database }} in {{ . }}{{ end }}'
          description: 'The database, the exporter or its privileges: one of them is missing.'
