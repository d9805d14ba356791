# Recording rules, which docs/operations/monitoring.md explains. `> 0` leaves out ratios and percentiles
# that would be NaN without traffic.

groups:
  - name: piccolo-recording
    interval: 15s
    rules:
      - record: job:piccolo_commands:rate5m
        expr: sum by (job) (rate(piccolo_commands_total[5m]))
      - record: job_command:piccolo_commands:rate5m
        expr: sum by (job, command) (rate(piccolo_commands_total[5m])) > 0
      - record: job_result:piccolo_command_failures:ratio_rate5m
        expr: >-
          sum by (job, result) (rate(piccolo_commands_total{result!="ok"}[5m]))
          / on (job) group_left () (job:piccolo_commands:rate5m > 0)
      - record: job:piccolo_command_duration_seconds:p99_rate5m
        expr: >-
          histogram_quantile(0.99, sum by (job, le) (
            rate(piccolo_command_duration_seconds_bucket[5m]))) > 0
      - record: job_command:piccolo_command_latency_seconds:p99_rate5m
        expr: >-
          histogram_quantile(0.99, sum by (job, command, le) (
            rate(piccolo_command_latency_seconds_bucket[5m]))) > 0
      - record: job:piccolo_keyspace_hits:ratio_rate5m
        expr: >-
          sum by (job) (rate(piccolo_keyspace_hits_total[5m]))
          / (sum by (job) (
            rate(piccolo_keyspace_hits_total[5m]) + rate(piccolo_keyspace_misses_total[5m])) > 0)
      - record: job:piccolo_evicted_keys:rate5m
        expr: sum by (job) (rate(piccolo_evicted_keys_total[5m]))
      - record: instance:piccolo_memory_used:ratio
        expr: piccolo_memory_used_bytes / (piccolo_memory_limit_bytes > 0)
      - record: instance:piccolo_shard_busy_seconds:max_rate5m
        expr: max without (shard) (rate(piccolo_shard_busy_seconds_total[5m]))
      - record: job:cerializer_http_requests:rate5m
        expr: >-
          sum by (job) (rate(cerializer_http_requests_total{route!~"/metrics|/livez|/readyz"}[5m]))
      - record: job:cerializer_http_errors:ratio_rate5m
        expr: >-
          (sum by (job) (
            rate(cerializer_http_requests_total{route!~"/metrics|/livez|/readyz", code=~"5.."}[5m]))
          or 0 * job:cerializer_http_requests:rate5m)
          / (job:cerializer_http_requests:rate5m > 0)
      - record: job:cerializer_http_request_duration_seconds:p99_rate5m
        expr: >-
          histogram_quantile(0.99, sum by (job, le) (
            rate(cerializer_http_request_duration_seconds_bucket{route!~"/metrics|/livez|/readyz"}[5m])))
          > 0
