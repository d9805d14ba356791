# Prometheus configuration for Piccolo: `prometheus --config.file=deploy/prometheus/prometheus.yml`.
# docs/reference/metrics.md explains the metrics. For a cluster with tokens and TLS, `piccolo init`
# writes a complete configuration.

global:
  # Nodes publish their counters every 50 ms. A scrape takes a millisecond and blocks no shard.
  scrape_interval: 15s
  # The alerts link to their remedies in this copy of Piccolo's folder docs.
  # external_labels: {piccolo_manual: "https://git.example/piccolo/docs"}

rule_files:
  - alerts.yml
  - recording.yml

scrape_configs:
  # Every node of the cluster, by HTTP service discovery from any node. Nodes that join appear
  # automatically, and nodes that leave or die disappear.
  - job_name: piccolo
    # Nodes with a token need each of these lines; discovery does not default to Bearer.
    # authorization: {type: Bearer, credentials_file: /etc/piccolo/monitoring.token}
    # Nodes with --tls-cert need https:// in each URL, and this line both here and under each URL.
    # tls_config: {ca_file: /etc/piccolo/ca.crt}
    # The targets are IP addresses. If the certificate has none, add `server_name: db1` to it.
    http_sd_configs:
      # The admin addresses of a few permanent nodes; these are the addresses of `piccolo dev`. One
      # is enough while it is up: Prometheus keeps the last list of a URL that is down. A node that
      # is in several lists is scraped once.
      - url: http://127.0.0.1:7381/v1/cluster/prometheus-sd
        refresh_interval: 15s
        # authorization: {type: Bearer, credentials_file: /etc/piccolo/monitoring.token}
      - url: http://127.0.0.1:7391/v1/cluster/prometheus-sd
        refresh_interval: 15s
        # authorization: {type: Bearer, credentials_file: /etc/piccolo/monitoring.token}
      - url: http://127.0.0.1:7401/v1/cluster/prometheus-sd
        refresh_interval: 15s
        # authorization: {type: Bearer, credentials_file: /etc/piccolo/monitoring.token}
    relabel_configs:
      # Identify a node by its name, which stays the same when its address changes.
      - source_labels: [node]
        target_label: instance

  # The REST gateway is not a cluster member, so discovery does not find it. List each gateway here,
  # or remove this job if there is none: an alert fires for each target that is down.
  - job_name: cerializer
    # A gateway with --tls-cert needs the next two lines, and one with a token or users the third.
    # scheme: https
    # tls_config: {ca_file: /etc/piccolo/ca.crt}
    # authorization: {type: Bearer, credentials_file: /etc/piccolo/monitoring.token}
    static_configs:
      - targets: ["127.0.0.1:8080"]
