# Prometheus for a cluster of Piccolo: `prometheus --config.file=deploy/prometheus/prometheus.yml`.
# What the numbers mean is in docs/guide/metrics.md.

global:
  # Nodes publish their counts every 50 ms; a scrape takes a millisecond and disturbs no shard.
  scrape_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Every node of the cluster, found by asking any of them. Who joins appears by itself, who leaves
  # or dies goes.
  - job_name: piccolo
    # Nodes with --admin-token need each of these lines; discovery does not default to Bearer.
    # authorization: {type: Bearer, credentials_file: /etc/piccolo/admin.token}
    http_sd_configs:
      # Admin addresses of a few nodes that are there for good; here those of `piccolo dev`. One
      # would do, as long as it lives: Prometheus keeps the last list of one that does not answer.
      # A node that is in several lists is scraped once.
      - url: http://127.0.0.1:7381/v1/cluster/prometheus-sd
        refresh_interval: 15s
        # authorization: {type: Bearer, credentials_file: /etc/piccolo/admin.token}
      - url: http://127.0.0.1:7391/v1/cluster/prometheus-sd
        refresh_interval: 15s
        # authorization: {type: Bearer, credentials_file: /etc/piccolo/admin.token}
      - url: http://127.0.0.1:7401/v1/cluster/prometheus-sd
        refresh_interval: 15s
        # authorization: {type: Bearer, credentials_file: /etc/piccolo/admin.token}
    relabel_configs:
      # The stable name stands for the node, also when it comes back at another address.
      - source_labels: [node]
        target_label: instance

  # The REST gateway is no member of the cluster, so no node knows of it: name each one here,
  # or take this job away if there is none: an alert watches over what it names.
  - job_name: cerializer
    static_configs:
      - targets: ["127.0.0.1:8080"]
