# Severity critical: commands fail or data is lost, so page the on-call. Severity warning: every key
# is served, but an operator has to act. docs/operations/alerts.md has the remedies, and
# explains the annotations.

groups:
  - name: piccolo
    interval: 15s
    rules:
      # The other alerts need at least one node that can be scraped.
      - alert: PiccoloSilent
        expr: absent(piccolo_uptime_seconds)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape any node: all are down or unreachable"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolosilent
      # Keeps firing after a member has retired, until a join replaces it. Releases up to 0.6.0 do
      # not count replaced members.
      - alert: PiccoloNodeDead
        expr: >-
          max by (job) (piccolo_cluster_members{state="dead"} - piccolo_cluster_replaced_members
            or piccolo_cluster_members{state="dead"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Dead nodes: {{ $value }}. Start them again, or add nodes in their place"
          node: >-
            {{ $query := printf `max by (member) (piccolo_cluster_dead_member{job=%q})`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "member" }}{{ if $at }},
            {{ end }}{{ $it.Labels.member }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolonodedead
      - alert: PiccoloNodeRefused
        expr: max by (job) (piccolo_gossip_refused_nodes) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A node is refused because of its data directory: see `piccolo status`"
          reported_by: >-
            {{ $query := printf `piccolo_gossip_refused_nodes{job=%q} > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolonoderefused
      # Prometheus keeps the last target list of a discovery URL that is down, so a dead node may
      # stay a target. This fires only if fewer nodes are scraped than the cluster counts as
      # running.
      - alert: PiccoloUnseen
        expr: >-
          up{job="piccolo"} == 0
          unless on (job) sum by (job) (up) >= max by (job) (
            sum by (job, instance) (piccolo_cluster_members{state!~"dead|stopped|left"}))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus: see `piccolo status`"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolounseen
      # Fires for 10 minutes. increase() needs two different samples, but a node counts most losses
      # in its first seconds. So the second line matches any count of a recently started process,
      # and the third a count that rose before the first scrape or while scrapes failed.
      - alert: PiccoloKeysLost
        expr: >-
          increase(piccolo_slots_lost_total[10m]) > 0
          or (piccolo_slots_lost_total > 0 and on (job, instance) piccolo_uptime_seconds < 600)
          or (piccolo_slots_lost_total > 0 unless
            piccolo_slots_lost_total == last_over_time(piccolo_slots_lost_total[1d] offset 10m))
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lost acknowledged writes, or may have: see its log"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolokeyslost
      # A cache serves every slot again at once, but its misses load the database behind it.
      - alert: PiccoloCacheSlotsRecreated
        expr: sum by (job) (increase(piccolo_cache_slots_recreated_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cache has lost the keys of a failed node: see `piccolo status`"
          reported_by: >-
            {{ $query := printf `increase(piccolo_cache_slots_recreated_total{job=%q}[10m]) > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolocacheslotsrecreated
      - alert: PiccoloNoMajority
        expr: piccolo_slots_without_majority > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Keys are not served: start the dead nodes again, or see `piccolo recover`"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolonomajority
      - alert: PiccoloNoLeader
        expr: piccolo_slots_unrouted + piccolo_slots_led_by_the_dead > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Commands are waiting for a slot leader: see `piccolo status`"
          reported_by: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolonoleader
      # These two follow `piccolo status`, and so cover faults that have no alert of their own.
      # A node that replays its WAL is DOWN too, but knows no live member.
      - alert: PiccoloDown
        expr: >-
          count by (job) (piccolo_cluster_state == 2
            and on (job, instance) piccolo_cluster_members{state="alive"} > 0)
        for: 45s
        labels: {severity: critical}
        annotations:
          summary: "Nodes through which reads fail: {{ $value }}. See `piccolo status` at each node"
          reported_by: >-
            {{ $query := printf `piccolo_cluster_state{job=%q} == 2`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolodown
      - alert: PiccoloDegraded
        expr: max by (job) (piccolo_cluster_state) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has had a fault for 15 minutes: `piccolo status` names it"
          reported_by: >-
            {{ $query := printf `piccolo_cluster_state{job=%q} > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolodegraded
      - alert: PiccoloLinkDown
        expr: max by (job) (piccolo_cluster_links_down) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A link between running nodes has failed: `piccolo status` names it"
          reported_by: >-
            {{ $query := printf `piccolo_cluster_links_down{job=%q} > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccololinkdown
      - alert: PiccoloMovesStalled
        expr: max by (job) (piccolo_migration_stalled) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A repair or rebalancing makes no progress: see `piccolo status`"
          reported_by: >-
            {{ $query := printf `piccolo_migration_stalled{job=%q} > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolomovesstalled
      # A failover may cause a few unserved commands. Three minutes of them are an outage.
      - alert: PiccoloCommandsUnserved
        expr: sum by (job, instance) (rate(piccolo_commands_total{result="unserved"}[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Clients of {{ $labels.instance }} get CLUSTERDOWN or UNKNOWN: see its log"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolocommandsunserved
      # One oversized write does not fire.
      - alert: PiccoloOutOfMemory
        expr: sum by (job) (rate(piccolo_oom_errors_total[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Writes fail with OOM: see `piccolo status`"
          node: >-
            {{ $query := printf `rate(piccolo_oom_errors_total{job=%q}[2m]) > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolooutofmemory
      - alert: PiccoloReadOnly
        expr: sum by (job) (piccolo_slots_read_only) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Writes fail for lack of a second replica: start or add a node"
          node: >-
            {{ $query := printf `piccolo_slots_read_only{job=%q} > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccoloreadonly
      - alert: PiccoloSlow
        expr: >-
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(piccolo_command_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 latency at {{ $labels.instance }} is above 100 ms: see SLOWLOG GET"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccoloslow
      - alert: PiccoloCopiesMissing
        expr: piccolo_slots_short_of_copies > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Slots lack replicas: one more crash may cause an outage, two may lose keys"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolocopiesmissing
      # A present fault also costs the ability to survive another, but has its own alerts.
      - alert: PiccoloLossNotSurvived
        expr: >-
          min by (job, domain) (piccolo_cluster_survives_loss) == 0
          unless on (job) piccolo_cluster_state > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one {{ $labels.domain }} may stop the cluster: see `piccolo status`"
          reported_by: >-
            {{ $query := printf `piccolo_cluster_survives_loss{job=%q, domain=%q} == 0` $labels.job
            $labels.domain }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at
            }}, {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccololossnotsurvived
      - alert: PiccoloAlmostFull
        expr: >-
          piccolo_memory_used_bytes / (piccolo_memory_limit_bytes > 0) > 0.9
          unless piccolo_memory_evicts == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on memory: add a node, or raise --max-memory"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccoloalmostfull
      # Databases 16 to 31 are never evicted, whatever --evict is. Fires at 90 % of their capacity.
      - alert: PiccoloDatabaseAlmostFull
        expr: piccolo_database_room_bytes < piccolo_database_bytes / 9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} is almost full: raise --max-memory"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolodatabasealmostfull
      # A full cache is normal. A cache that evicts keys soon after they are written is of little
      # use.
      - alert: PiccoloCacheTooSmall
        expr: piccolo_keys / (rate(piccolo_evicted_keys_total[10m]) > 0) < 600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} evicts keys within 10 minutes: raise --max-memory"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolocachetoosmall
      - alert: PiccoloDiskTrouble
        expr: piccolo_log_state > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a slow, full or failing disk: see `piccolo status`"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolodisktrouble
      - alert: PiccoloClockWrong
        expr: max by (job) (piccolo_cluster_wrong_clocks) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Wrong clocks: {{ $value }}. `piccolo status` names the nodes"
          node: >-
            {{ $query := printf `piccolo_clock_offset_seconds{job=%q} != 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccoloclockwrong
      - alert: PiccoloSettingsDiffer
        expr: max by (job) (piccolo_cluster_differing_settings) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Settings differ between nodes. `piccolo status` names them"
          reported_by: >-
            {{ $query := printf `piccolo_cluster_differing_settings{job=%q} > 0`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }}{{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolosettingsdiffer
      - alert: PiccoloVersionsDiffer
        expr: max by (job) (piccolo_cluster_versions) > 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Nodes run {{ $value }} versions: finish the upgrade"
          node: >-
            {{ $query := printf `piccolo_build_info{job=%q}`
            $labels.job }}{{ range $at, $it := query $query | sortByLabel "instance" }}{{ if $at }},
            {{ end }}{{ $it.Labels.instance }} ({{ $it.Labels.version }}){{ end }}
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccoloversionsdiffer
      - alert: PiccoloMovesPaused
        expr: piccolo_migration_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Rebalancing is paused until `piccolo moves resume`"
          reported_by: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolomovespaused
      - alert: PiccoloReplicaDamaged
        expr: increase(piccolo_replicas_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica on {{ $labels.instance }} differed from the others: test its memory"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccoloreplicadamaged
      # For daily backups. The range covers restarts, and a cluster that has lost all its data.
      - alert: PiccoloBackupOld
        expr: >-
          time() - max by (job) (max_over_time(piccolo_backup_timestamp_seconds[3d]) > 0)
          > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup is older than 26 hours: run `piccolo backup`"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolobackupold
      # After 26 hours, PiccoloBackupOld takes over, unless ordinary backups replace the recorder.
      # The lag returns to 0 in a cluster that has lost its data, until a recorder reaches it.
      - alert: PiccoloRecordingBehind
        expr: >-
          max by (job) (piccolo_recording_lag_seconds) > 60 <= 26 * 3600
          or max by (job) (piccolo_recording_lag_seconds) == 0
          and max by (job) (max_over_time(piccolo_recording_lag_seconds[26h])) > 0 <= 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Recent changes are not recorded: see the log of `piccolo backup --follow`"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolorecordingbehind
      # The range covers restarts, during which the nodes report 0.
      - alert: PiccoloRecordingGaps
        expr: >-
          max by (job) (piccolo_recording_gap_seconds)
          - max by (job) (max_over_time(piccolo_recording_gap_seconds[1h] offset 1h)) > 60
        labels: {severity: warning}
        annotations:
          summary: "Over a minute of the last hour cannot be restored: see `piccolo restore --list`"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolorecordinggaps
      # Lower the threshold if certificates are renewed less than 14 days before they expire.
      - alert: PiccoloCertificateExpiring
        expr: >-
          (piccolo_tls_certificate_expiry_timestamp_seconds > 0
          or cerializer_tls_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 14 days: renew it"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolocertificateexpiring
      - alert: PiccoloCertificateUnusable
        expr: piccolo_tls_reload_failed == 1 or cerializer_tls_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its new TLS files: see its log"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#piccolocertificateunusable
  - name: cerializer
    interval: 15s
    rules:
      - alert: CerializerDown
        expr: up{job="cerializer"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The REST gateway {{ $labels.instance }} does not answer: start it again"
          node: "{{ $labels.instance }}"
          runbook_url: >-
            {{ or $externalLabels.piccolo_manual "docs" }}/operations/alerts.md#cerializerdown
