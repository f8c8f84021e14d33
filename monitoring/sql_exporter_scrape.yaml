# Add this job to prometheus.yml.
scrape_configs:
  - job_name: outbox_relay
    static_configs: [{targets: ['localhost:9237']}]
    metric_relabel_configs:
      - {source_labels: [metric], regex: '(outbox_.+)', target_label: __name__}
      - {action: labeldrop, regex: metric}
