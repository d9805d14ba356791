# Proves the alerts for what is gone: `promtool test rules deploy/prometheus/alerts_test.yml`.

rule_files:
  - alerts.yml

evaluation_interval: 15s

tests:
  # Two nodes and a gateway that answer, and all are gone from the fifth minute on. A scrape that
  # fails ends the series of its target, all but `up`.
  - interval: 1m
    input_series:
      - series: up{job="piccolo", instance="a"}
        values: 1x4 0x20
      - series: up{job="piccolo", instance="b"}
        values: 1x4 0x20
      - series: up{job="cerializer", instance="127.0.0.1:8080"}
        values: 1x4 0x20
      - series: piccolo_uptime_seconds{job="piccolo", instance="a"}
        values: 60+60x4 stale
      - series: piccolo_uptime_seconds{job="piccolo", instance="b"}
        values: 60+60x4 stale
    alert_rule_test:
      - {eval_time: 4m, alertname: PiccoloSilent}
      - {eval_time: 4m, alertname: PiccoloUnseen}
      - {eval_time: 4m, alertname: CerializerDown}
      - eval_time: 7m
        alertname: PiccoloSilent
        exp_alerts:
          - exp_annotations:
              summary: "No node answers Prometheus: all are gone, or it cannot reach them"
      - eval_time: 7m
        alertname: CerializerDown
        exp_alerts:
          - exp_labels: {job: cerializer, instance: "127.0.0.1:8080"}
            exp_annotations:
              summary: "The REST gateway 127.0.0.1:8080 does not answer: start it again"
      - eval_time: 11m
        alertname: PiccoloUnseen
        exp_alerts:
          - exp_labels: {job: piccolo, instance: a}
            exp_annotations:
              summary: "a does not answer Prometheus, and no node calls it dead"
          - exp_labels: {job: piccolo, instance: b}
            exp_annotations:
              summary: "b does not answer Prometheus, and no node calls it dead"

  # No target was ever found, and nobody runs a gateway.
  - interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 2m
        alertname: PiccoloSilent
        exp_alerts:
          - exp_annotations:
              summary: "No node answers Prometheus: all are gone, or it cannot reach them"
      - {eval_time: 10m, alertname: CerializerDown}

  # One node refuses when it is full, two are caches: of a million keys, one evicts 10 in a second,
  # the other one 10,000.
  - interval: 1m
    input_series:
      - {series: 'piccolo_memory_used_bytes{instance="a"}', values: 95x60}
      - {series: 'piccolo_memory_used_bytes{instance="b"}', values: 98x60}
      - {series: 'piccolo_memory_used_bytes{instance="c"}', values: 98x60}
      - {series: 'piccolo_memory_limit_bytes{instance="a"}', values: 100x60}
      - {series: 'piccolo_memory_limit_bytes{instance="b"}', values: 100x60}
      - {series: 'piccolo_memory_limit_bytes{instance="c"}', values: 100x60}
      - {series: 'piccolo_memory_evicts{instance="a"}', values: 0x60}
      - {series: 'piccolo_memory_evicts{instance="b"}', values: 1x60}
      - {series: 'piccolo_memory_evicts{instance="c"}', values: 1x60}
      - {series: 'piccolo_keys{instance="a"}', values: 1000000x60}
      - {series: 'piccolo_keys{instance="b"}', values: 1000000x60}
      - {series: 'piccolo_keys{instance="c"}', values: 1000000x60}
      - {series: 'piccolo_evicted_keys_total{instance="a"}', values: 0x60}
      - {series: 'piccolo_evicted_keys_total{instance="b"}', values: 0+600x60}
      - {series: 'piccolo_evicted_keys_total{instance="c"}', values: 0+600000x60}
    alert_rule_test:
      - eval_time: 10m
        alertname: PiccoloAlmostFull
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations:
              summary: "a soon refuses writes: add a node, or raise --max-memory"
      - eval_time: 40m
        alertname: PiccoloCacheTooSmall
        exp_alerts:
          - exp_labels: {instance: c}
            exp_annotations:
              summary: "c evicts keys within 10 minutes: raise --max-memory"
  - interval: 1m
    input_series:
      - {series: 'piccolo_log_state{instance="a"}', values: 0x9}
      - {series: 'piccolo_log_state{instance="b"}', values: 2x9}
    alert_rule_test:
      - eval_time: 3m
        alertname: PiccoloDiskTrouble
        exp_alerts:
          - exp_labels: {instance: b}
            exp_annotations:
              summary: "The disk of b holds writes up: see `piccolo status`"
