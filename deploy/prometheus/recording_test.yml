# Run with `promtool test rules deploy/prometheus/recording_test.yml`.

rule_files:
  - recording.yml

tests:
  # SET is idle, and node b has no memory limit, so neither may have a series.
  - interval: 1m
    input_series:
      - series: 'piccolo_commands_total{job="j", instance="a", command="get", result="ok"}'
        values: 0+240x10
      - series: 'piccolo_commands_total{job="j", instance="b", command="get", result="ok"}'
        values: 0+120x10
      - series: 'piccolo_commands_total{job="j", instance="b", command="get", result="error"}'
        values: 0+120x10
      - series: 'piccolo_commands_total{job="j", instance="a", command="set", result="ok"}'
        values: 0+0x10
      - series: 'piccolo_command_duration_seconds_bucket{job="j", le="1"}'
        values: 0+60x10
      - series: 'piccolo_command_duration_seconds_bucket{job="j", le="+Inf"}'
        values: 0+60x10
      - series: 'piccolo_command_latency_seconds_bucket{job="j", command="get", le="0.25"}'
        values: 0+60x10
      - series: 'piccolo_command_latency_seconds_bucket{job="j", command="get", le="+Inf"}'
        values: 0+60x10
      - series: 'piccolo_command_latency_seconds_bucket{job="j", command="set", le="0.25"}'
        values: 0+0x10
      - series: 'piccolo_command_latency_seconds_bucket{job="j", command="set", le="+Inf"}'
        values: 0+0x10
      - series: 'cerializer_http_request_duration_seconds_bucket{job="j", le="1"}'
        values: 0+60x10
      - series: 'cerializer_http_request_duration_seconds_bucket{job="j", le="+Inf"}'
        values: 0+60x10
      - series: 'piccolo_keyspace_hits_total{job="j", instance="a"}'
        values: 0+180x10
      - series: 'piccolo_keyspace_hits_total{job="j", instance="b"}'
        values: 0+0x10
      - series: 'piccolo_keyspace_misses_total{job="j", instance="a"}'
        values: 0+0x10
      - series: 'piccolo_keyspace_misses_total{job="j", instance="b"}'
        values: 0+60x10
      - series: 'piccolo_evicted_keys_total{job="j", instance="a"}'
        values: 0+60x10
      - series: 'piccolo_evicted_keys_total{job="j", instance="b"}'
        values: 0+60x10
      - series: 'piccolo_memory_used_bytes{job="j", instance="a"}'
        values: 0+60x10
      - series: 'piccolo_memory_used_bytes{job="j", instance="b"}'
        values: 0+60x10
      - series: 'piccolo_memory_limit_bytes{job="j", instance="a"}'
        values: 0+120x10
      - series: 'piccolo_memory_limit_bytes{job="j", instance="b"}'
        values: 0+0x10
      - series: 'piccolo_shard_busy_seconds_total{job="j", instance="a", shard="0"}'
        values: 0+15x10
      - series: 'piccolo_shard_busy_seconds_total{job="j", instance="a", shard="1"}'
        values: 0+30x10
      - series: 'cerializer_http_requests_total{job="j", route="/v1/kv/{key}", code="200"}'
        values: 0+180x10
      - series: 'cerializer_http_requests_total{job="j", route="/v1/kv/{key}", code="503"}'
        values: 0+60x10
      - series: 'cerializer_http_requests_total{job="j", route="/readyz", code="503"}'
        values: 0+540x10
    promql_expr_test:
      - expr: round(1e4 * job:piccolo_commands:rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 8}]
      - expr: round(1e4 * job_command:piccolo_commands:rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j", command="get"}', value: 8}]
      - expr: round(1e4 * job_result:piccolo_command_failures:ratio_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j", result="error"}', value: 0.25}]
      - expr: round(1e4 * job:piccolo_command_duration_seconds:p99_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 0.99}]
      - expr: round(1e4 * job_command:piccolo_command_latency_seconds:p99_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j", command="get"}', value: 0.2475}]
      - expr: round(1e4 * job:piccolo_keyspace_hits:ratio_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 0.75}]
      - expr: round(1e4 * job:piccolo_evicted_keys:rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 2}]
      - expr: round(1e4 * instance:piccolo_memory_used:ratio) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j", instance="a"}', value: 0.5}]
      - expr: round(1e4 * instance:piccolo_shard_busy_seconds:max_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j", instance="a"}', value: 0.5}]
      - expr: round(1e4 * job:cerializer_http_requests:rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 4}]
      - expr: round(1e4 * job:cerializer_http_errors:ratio_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 0.25}]
      - expr: round(1e4 * job:cerializer_http_request_duration_seconds:p99_rate5m) / 1e4
        eval_time: 10m
        exp_samples: [{labels: '{job="j"}', value: 0.99}]
