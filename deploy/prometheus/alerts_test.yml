# Tests the alerts: `promtool test rules deploy/prometheus/alerts_test.yml`.

rule_files:
  - alerts.yml

evaluation_interval: 15s

tests:
  # Two nodes and a gateway are up, and all go down in the fifth minute. A failed scrape marks all
  # series of its target stale, except `up`.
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
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Prometheus cannot scrape any node: all are down or unreachable"
              runbook_url: docs/operations/alerts.md#piccolosilent
      - eval_time: 7m
        alertname: CerializerDown
        exp_alerts:
          - exp_labels: {severity: critical, job: cerializer, instance: "127.0.0.1:8080"}
            exp_annotations:
              summary: "The REST gateway 127.0.0.1:8080 does not answer: start it again"
              node: "127.0.0.1:8080"
              runbook_url: docs/operations/alerts.md#cerializerdown
      - eval_time: 11m
        alertname: PiccoloUnseen
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo, instance: a}
            exp_annotations:
              summary: "a does not answer Prometheus: see `piccolo status`"
              node: a
              runbook_url: docs/operations/alerts.md#piccolounseen
          - exp_labels: {severity: warning, job: piccolo, instance: b}
            exp_annotations:
              summary: "b does not answer Prometheus: see `piccolo status`"
              node: b
              runbook_url: docs/operations/alerts.md#piccolounseen

  # Writes keep failing in one cluster, and fail once in another.
  - interval: 1m
    input_series:
      - {series: 'piccolo_oom_errors_total{job="lasting", instance="a"}', values: 0+5x10}
      - {series: 'piccolo_oom_errors_total{job="once", instance="b"}', values: 0 0 0 0 1x6}
      - {series: 'piccolo_slots_read_only{job="lasting", instance="a"}', values: 9x10}
      - {series: 'piccolo_slots_read_only{job="once", instance="b"}', values: 0x4 9 0x4}
    alert_rule_test:
      - eval_time: 5m
        alertname: PiccoloOutOfMemory
        exp_alerts:
          - exp_labels: {severity: critical, job: lasting}
            exp_annotations:
              summary: "Writes fail with OOM: see `piccolo status`"
              node: a
              runbook_url: docs/operations/alerts.md#piccolooutofmemory
      - eval_time: 5m
        alertname: PiccoloReadOnly
        exp_alerts:
          - exp_labels: {severity: critical, job: lasting}
            exp_annotations:
              summary: "Writes fail for lack of a second replica: start or add a node"
              node: a
              runbook_url: docs/operations/alerts.md#piccoloreadonly

  # A whole team is dead. No running node has a replica of its slots, so none counts a lost quorum.
  - interval: 1m
    input_series:
      - {series: 'piccolo_slots_without_majority{instance="a"}', values: 0x5}
      - {series: 'piccolo_slots_unrouted{instance="a"}', values: 0x5}
      - {series: 'piccolo_slots_led_by_the_dead{instance="a"}', values: 0 8192x4}
    alert_rule_test:
      - eval_time: 2m
        alertname: PiccoloNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "Commands are waiting for a slot leader: see `piccolo status`"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccolonoleader

  # A lasting risk fires. A rollout that passes through it does not, nor does a present fault.
  - interval: 1m
    input_series:
      - series: 'piccolo_cluster_survives_loss{job="lasting", instance="a", domain="node"}'
        values: 1x12
      - series: 'piccolo_cluster_survives_loss{job="lasting", instance="a", domain="zone"}'
        values: 0x12
      - series: 'piccolo_cluster_survives_loss{job="lasting", instance="b", domain="zone"}'
        values: 0x12
      - series: 'piccolo_cluster_survives_loss{job="once", instance="c", domain="zone"}'
        values: 0x5 1 0x5
      - series: 'piccolo_cluster_survives_loss{job="fault", instance="d", domain="node"}'
        values: 0x12
      - {series: 'piccolo_cluster_state{job="lasting", instance="a"}', values: 0x12}
      - {series: 'piccolo_cluster_state{job="fault", instance="d"}', values: 1x12}
    alert_rule_test:
      - eval_time: 11m
        alertname: PiccoloLossNotSurvived
        exp_alerts:
          - exp_labels: {severity: warning, job: lasting, domain: zone}
            exp_annotations:
              summary: "The loss of one zone may stop the cluster: see `piccolo status`"
              reported_by: a, b
              runbook_url: docs/operations/alerts.md#piccololossnotsurvived

  # Lasting faults fire. A failover and a WAL replay do not.
  - interval: 1m
    input_series:
      - {series: 'piccolo_cluster_state{job="lasting", instance="a"}', values: 2x5 1x15}
      - {series: 'piccolo_cluster_state{job="lasting", instance="b"}', values: 0x20}
      - {series: 'piccolo_cluster_state{job="once", instance="c"}', values: 0x4 2 1 0x13}
      - {series: 'piccolo_cluster_state{job="replay", instance="d"}', values: 2x9 0x10}
      - {series: 'piccolo_cluster_members{job="lasting", instance="a", state="alive"}', values: 3x9}
      - {series: 'piccolo_cluster_members{job="once", instance="c", state="alive"}', values: 3x9}
      - {series: 'piccolo_cluster_members{job="replay", instance="d", state="alive"}', values: 0x9}
      - {series: 'piccolo_cluster_links_down{job="lasting", instance="a"}', values: 2x9}
      - {series: 'piccolo_cluster_links_down{job="once", instance="c"}', values: 0x4 1 0}
      - {series: 'piccolo_migration_stalled{job="lasting", instance="a"}', values: 1x20}
      - {series: 'piccolo_migration_stalled{job="once", instance="c"}', values: 1x5 0 1x9}
    alert_rule_test:
      - eval_time: 5m
        alertname: PiccoloDown
        exp_alerts:
          - exp_labels: {severity: critical, job: lasting}
            exp_annotations:
              summary: "Nodes through which reads fail: 1. See `piccolo status` at each node"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccolodown
      - eval_time: 16m
        alertname: PiccoloDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: lasting}
            exp_annotations:
              summary: "The cluster has had a fault for 15 minutes: `piccolo status` names it"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccolodegraded
      - eval_time: 5m
        alertname: PiccoloLinkDown
        exp_alerts:
          - exp_labels: {severity: warning, job: lasting}
            exp_annotations:
              summary: "A link between running nodes has failed: `piccolo status` names it"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccololinkdown
      - eval_time: 12m
        alertname: PiccoloMovesStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: lasting}
            exp_annotations:
              summary: "A repair or rebalancing makes no progress: see `piccolo status`"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccolomovesstalled

  # No target was ever discovered, and there is no gateway.
  - interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 2m
        alertname: PiccoloSilent
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Prometheus cannot scrape any node: all are down or unreachable"
              runbook_url: docs/operations/alerts.md#piccolosilent
      - {eval_time: 10m, alertname: CerializerDown}

  # Node a refuses writes when it is full. Nodes b and c are caches of a million keys: b evicts 10
  # keys per second, and c 10,000.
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
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a is low on memory: add a node, or raise --max-memory"
              node: a
              runbook_url: docs/operations/alerts.md#piccoloalmostfull
      - eval_time: 40m
        alertname: PiccoloCacheTooSmall
        exp_alerts:
          - exp_labels: {severity: warning, instance: c}
            exp_annotations:
              summary: "c evicts keys within 10 minutes: raise --max-memory"
              node: c
              runbook_url: docs/operations/alerts.md#piccolocachetoosmall
  - interval: 1m
    input_series:
      - {series: 'piccolo_log_state{instance="a"}', values: 0x9}
      - {series: 'piccolo_log_state{instance="b"}', values: 2x9}
    alert_rule_test:
      - eval_time: 3m
        alertname: PiccoloDiskTrouble
        exp_alerts:
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: "b has a slow, full or failing disk: see `piccolo status`"
              node: b
              runbook_url: docs/operations/alerts.md#piccolodisktrouble
  - interval: 1m
    input_series:
      - {series: 'piccolo_cluster_wrong_clocks{job="piccolo", instance="a"}', values: 0x2 1x6}
      - {series: 'piccolo_cluster_wrong_clocks{job="piccolo", instance="b"}', values: 0x2 1x6}
      - series: piccolo_clock_offset_seconds{job="piccolo", instance="b"}
        values: 0x2 -9x6
    alert_rule_test:
      - {eval_time: 2m, alertname: PiccoloClockWrong}
      - eval_time: 5m
        alertname: PiccoloClockWrong
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo}
            exp_annotations:
              summary: "Wrong clocks: 1. `piccolo status` names the nodes"
              node: b
              runbook_url: docs/operations/alerts.md#piccoloclockwrong
  - interval: 1m
    input_series:
      - {series: 'piccolo_cluster_differing_settings{job="piccolo", instance="a"}', values: 2x70}
      - {series: 'piccolo_cluster_versions{job="piccolo", instance="a"}', values: 2x370}
      - series: piccolo_build_info{job="piccolo", instance="a", version="0.7.0"}
        values: 1x370
      - series: piccolo_build_info{job="piccolo", instance="b", version="0.6.0"}
        values: 1x370
    alert_rule_test:
      - {eval_time: 30m, alertname: PiccoloSettingsDiffer}
      - {eval_time: 2h, alertname: PiccoloVersionsDiffer}
      - eval_time: 65m
        alertname: PiccoloSettingsDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo}
            exp_annotations:
              summary: "Settings differ between nodes. `piccolo status` names them"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccolosettingsdiffer
      - eval_time: 365m
        alertname: PiccoloVersionsDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo}
            exp_annotations:
              summary: "Nodes run 2 versions: finish the upgrade"
              node: a (0.7.0), b (0.6.0)
              runbook_url: docs/operations/alerts.md#piccoloversionsdiffer

  # b is dead from the third minute on, and stays a target since it is a discovery URL. From minute
  # 20 on Prometheus cannot reach c either, which the cluster counts as alive.
  - interval: 1m
    input_series:
      - {series: 'up{job="piccolo", instance="a"}', values: 1x30}
      - {series: 'up{job="piccolo", instance="b"}', values: 1x2 0x27}
      - {series: 'up{job="piccolo", instance="c"}', values: 1x19 0x10}
      - series: piccolo_cluster_members{job="piccolo", instance="a", state="alive"}
        values: 3x2 2x27
      - series: piccolo_cluster_members{job="piccolo", instance="a", state="dead"}
        values: 0x2 1x27
      - series: piccolo_cluster_members{job="piccolo", instance="c", state="dead"}
        values: 0x2 1x16 stale
      - series: piccolo_cluster_dead_member{job="piccolo", instance="a", member="b"}
        values: _x3 1x26
      - series: piccolo_cluster_dead_member{job="piccolo", instance="c", member="b"}
        values: _x3 1x15
    alert_rule_test:
      - {eval_time: 2m, alertname: PiccoloNodeDead}
      - eval_time: 15m
        alertname: PiccoloNodeDead
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo}
            exp_annotations:
              summary: "Dead nodes: 1. Start them again, or add nodes in their place"
              node: b
              runbook_url: docs/operations/alerts.md#piccolonodedead
      - {eval_time: 15m, alertname: PiccoloUnseen}
      - eval_time: 28m
        alertname: PiccoloUnseen
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo, instance: b}
            exp_annotations:
              summary: "b does not answer Prometheus: see `piccolo status`"
              node: b
              runbook_url: docs/operations/alerts.md#piccolounseen
          - exp_labels: {severity: warning, job: piccolo, instance: c}
            exp_annotations:
              summary: "c does not answer Prometheus: see `piccolo status`"
              node: c
              runbook_url: docs/operations/alerts.md#piccolounseen

  # Two members are dead. A join replaces one in the fifth minute, and the other in the tenth.
  - interval: 1m
    input_series:
      - {series: 'piccolo_cluster_members{job="piccolo", instance="a", state="dead"}', values: 2x15}
      - series: piccolo_cluster_replaced_members{job="piccolo", instance="a", state="dead"}
        values: 0x4 1x4 2x5
      - series: piccolo_cluster_replaced_members{job="piccolo", instance="a", state="stopped"}
        values: 1x15
      - series: piccolo_cluster_dead_member{job="piccolo", instance="a", member="c"}
        values: 1x9
    alert_rule_test:
      - eval_time: 8m
        alertname: PiccoloNodeDead
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo}
            exp_annotations:
              summary: "Dead nodes: 1. Start them again, or add nodes in their place"
              node: c
              runbook_url: docs/operations/alerts.md#piccolonodedead
      - {eval_time: 12m, alertname: PiccoloNodeDead}

  # Database 16 has no room left on a node that evicts, 17 has half of it, 18 has no limit.
  - interval: 1m
    input_series:
      - {series: 'piccolo_memory_evicts{instance="a"}', values: 1x5}
      - {series: 'piccolo_database_bytes{instance="a", database="16"}', values: 100x5}
      - {series: 'piccolo_database_bytes{instance="b", database="17"}', values: 100x5}
      - {series: 'piccolo_database_bytes{instance="c", database="18"}', values: 100x5}
      - {series: 'piccolo_database_room_bytes{instance="a", database="16"}', values: 0x5}
      - {series: 'piccolo_database_room_bytes{instance="b", database="17"}', values: 100x5}
      - {series: 'piccolo_database_room_bytes{instance="c", database="18"}', values: Inf Inf Inf}
    alert_rule_test:
      - eval_time: 3m
        alertname: PiccoloDatabaseAlmostFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, database: "16"}
            exp_annotations:
              summary: "Database 16 is almost full: raise --max-memory"
              node: a
              runbook_url: docs/operations/alerts.md#piccolodatabasealmostfull

  # a fails commands all the time and is slow; b fails a few in one failover and is fast.
  - interval: 1m
    input_series:
      - {series: 'piccolo_commands_total{instance="a", result="unserved"}', values: 0+5x20}
      - {series: 'piccolo_commands_total{instance="b", result="unserved"}', values: 0x3 50x16}
      - {series: 'piccolo_commands_total{instance="b", result="error"}', values: 0+5x20}
      - series: piccolo_command_duration_seconds_bucket{instance="a", le="0.1"}
        values: 0+95x20
      - series: piccolo_command_duration_seconds_bucket{instance="a", le="1"}
        values: 0+100x20
      - series: piccolo_command_duration_seconds_bucket{instance="a", le="+Inf"}
        values: 0+100x20
      - series: piccolo_command_duration_seconds_bucket{instance="b", le="0.1"}
        values: 0+100x20
      - series: piccolo_command_duration_seconds_bucket{instance="b", le="+Inf"}
        values: 0+100x20
    alert_rule_test:
      - eval_time: 5m
        alertname: PiccoloCommandsUnserved
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "Clients of a get CLUSTERDOWN or UNKNOWN: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolocommandsunserved
      - eval_time: 15m
        alertname: PiccoloSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "The p99 latency at a is above 100 ms: see SLOWLOG GET"
              node: a
              runbook_url: docs/operations/alerts.md#piccoloslow

  # Losses before the first scrape: a has just started, b is found an hour after its start. c has
  # lost nothing.
  - interval: 1m
    input_series:
      - {series: 'piccolo_slots_lost_total{instance="a"}', values: 7x30}
      - {series: 'piccolo_uptime_seconds{instance="a"}', values: 10+60x30}
      - {series: 'piccolo_slots_lost_total{instance="b"}', values: 7x30}
      - {series: 'piccolo_uptime_seconds{instance="b"}', values: 3600+60x30}
      - {series: 'piccolo_slots_lost_total{instance="c"}', values: 0x30}
      - {series: 'piccolo_uptime_seconds{instance="c"}', values: 10+60x30}
    alert_rule_test:
      - eval_time: 1m
        alertname: PiccoloKeysLost
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a lost acknowledged writes, or may have: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolokeyslost
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: "b lost acknowledged writes, or may have: see its log"
              node: b
              runbook_url: docs/operations/alerts.md#piccolokeyslost
      - {eval_time: 12m, alertname: PiccoloKeysLost}

  # In minute 30 both restart between two scrapes: a loses as many slots as before its restart, and
  # b loses none.
  - interval: 1m
    input_series:
      - {series: 'piccolo_slots_lost_total{instance="a"}', values: 7x60}
      - {series: 'piccolo_uptime_seconds{instance="a"}', values: 3600+60x29 10+60x30}
      - {series: 'piccolo_slots_lost_total{instance="b"}', values: 7x29 0x30}
      - {series: 'piccolo_uptime_seconds{instance="b"}', values: 3600+60x29 10+60x30}
    alert_rule_test:
      - {eval_time: 29m, alertname: PiccoloKeysLost}
      - eval_time: 31m
        alertname: PiccoloKeysLost
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a lost acknowledged writes, or may have: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolokeyslost
      - {eval_time: 42m, alertname: PiccoloKeysLost}

  # Neither is scraped from minute 20 to 40. Meanwhile a loses slots; the losses of b are old.
  - interval: 1m
    input_series:
      - {series: 'piccolo_slots_lost_total{instance="a"}', values: 0x19 _x20 7x20}
      - {series: 'piccolo_uptime_seconds{instance="a"}', values: 3600+60x19 _x20 6000+60x20}
      - {series: 'piccolo_slots_lost_total{instance="b"}', values: 7x19 _x20 7x20}
      - {series: 'piccolo_uptime_seconds{instance="b"}', values: 3600+60x19 _x20 6000+60x20}
    alert_rule_test:
      - eval_time: 41m
        alertname: PiccoloKeysLost
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a lost acknowledged writes, or may have: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolokeyslost
      - {eval_time: 52m, alertname: PiccoloKeysLost}

  # a loses slots in minute 20, and restarts two minutes later.
  - interval: 1m
    input_series:
      - {series: 'piccolo_slots_lost_total{instance="a"}', values: 0x19 7 7 0x20}
      - {series: 'piccolo_uptime_seconds{instance="a"}', values: 3600+60x21 10+60x20}
    alert_rule_test:
      - {eval_time: 19m, alertname: PiccoloKeysLost}
      - eval_time: 25m
        alertname: PiccoloKeysLost
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a lost acknowledged writes, or may have: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolokeyslost
      - {eval_time: 32m, alertname: PiccoloKeysLost}

  # Two nodes recreate the slots of a third in minute 5, which makes one warning.
  - interval: 1m
    input_series:
      - {series: 'piccolo_cache_slots_recreated_total{instance="a"}', values: 0x4 2700x20}
      - {series: 'piccolo_cache_slots_recreated_total{instance="b"}', values: 0x4 2800x20}
    alert_rule_test:
      - {eval_time: 4m, alertname: PiccoloCacheSlotsRecreated}
      - eval_time: 6m
        alertname: PiccoloCacheSlotsRecreated
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "The cache has lost the keys of a failed node: see `piccolo status`"
              reported_by: a, b
              runbook_url: docs/operations/alerts.md#piccolocacheslotsrecreated
      - {eval_time: 16m, alertname: PiccoloCacheSlotsRecreated}

  # A rate misses what was counted before the first sample, but not a failure that lasts.
  - interval: 1m
    input_series:
      - {series: 'piccolo_commands_total{instance="a", result="unserved"}', values: 50+5x9}
    alert_rule_test:
      - eval_time: 5m
        alertname: PiccoloCommandsUnserved
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "Clients of a get CLUSTERDOWN or UNKNOWN: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolocommandsunserved

  # The certificate of a has 14 days left in minute 30. Node b has no TLS.
  - interval: 1m
    input_series:
      - series: 'piccolo_tls_certificate_expiry_timestamp_seconds{instance="a"}'
        values: 1211400x50 9000000x10
      - {series: 'piccolo_tls_certificate_expiry_timestamp_seconds{instance="b"}', values: 0x60}
      - {series: 'piccolo_tls_reload_failed{instance="a"}', values: 0x9 1x40 0x10}
    alert_rule_test:
      - {eval_time: 29m, alertname: PiccoloCertificateExpiring}
      - eval_time: 45m
        alertname: PiccoloCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "The certificate of a expires within 14 days: renew it"
              node: a
              runbook_url: docs/operations/alerts.md#piccolocertificateexpiring
      - {eval_time: 55m, alertname: PiccoloCertificateExpiring}
      - {eval_time: 12m, alertname: PiccoloCertificateUnusable}
      - eval_time: 20m
        alertname: PiccoloCertificateUnusable
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a cannot load its new TLS files: see its log"
              node: a
              runbook_url: docs/operations/alerts.md#piccolocertificateunusable
  - interval: 1m
    input_series:
      - {series: 'piccolo_gossip_refused_nodes{job="piccolo", instance="a"}', values: 0 1 0 1x6}
    alert_rule_test:
      - {eval_time: 2m, alertname: PiccoloNodeRefused}
      - eval_time: 5m
        alertname: PiccoloNodeRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: piccolo}
            exp_annotations:
              summary: "A node is refused because of its data directory: see `piccolo status`"
              reported_by: a
              runbook_url: docs/operations/alerts.md#piccolonoderefused
