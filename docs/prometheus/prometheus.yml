# How Prometheus scrapes a cluster. With --admin, the metrics are on that address.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: p2pcache
    static_configs:
      - targets: ['127.0.0.1:9999', '127.0.0.1:10000', '127.0.0.1:10001']
