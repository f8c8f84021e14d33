# Use this instead of postgres_exporter.yaml for a database that has the SQL edition, where that file's other queries would fail.
outbox_health:
  query: SELECT DISTINCT current_database() AS database, severity, problem AS kind, 1 AS problem FROM outbox.problems()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - severity: {usage: "LABEL", description: "degraded or failing"}
    - kind: {usage: "LABEL", description: "What is wrong"}
    - problem: {usage: "GAUGE", description: "1 for everything that is wrong now (outbox.problems())."}

outbox:
  query: |
    SELECT current_database() AS database, CASE status WHEN 'ok' THEN 0 WHEN 'degraded' THEN 1 ELSE 2 END AS health
      FROM outbox.health()
  master: true
  metrics:
    - database: {usage: "LABEL", description: "Database"}
    - health: {usage: "GAUGE", description: "0: ok, 1: degraded, 2: failing (outbox.health())."}
