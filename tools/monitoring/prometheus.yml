# The configuration of the Prometheus in compose.yaml.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: raftline
    static_configs:
      - targets: ["raftline-1:9292", "raftline-2:9292", "raftline-3:9292"]
