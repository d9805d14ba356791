# What to wake somebody for. Each tells what to do; the numbers are explained in
# docs/guide/metrics.md.

groups:
  - name: piccolo
    rules:
      # All others need a node that answers.
      - alert: PiccoloSilent
        expr: absent(piccolo_uptime_seconds)
        for: 1m
        annotations:
          summary: "No node answers Prometheus: all are gone, or it cannot reach them"
      # Who is dead for the others is scraped no more: see PiccoloCopiesMissing.
      - alert: PiccoloUnseen
        expr: up{job="piccolo"} == 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus, and no node calls it dead"
      - alert: PiccoloKeysLost
        expr: increase(piccolo_slots_lost_total[10m]) > 0
        annotations:
          summary: "{{ $labels.instance }} began slots anew, empty: their only copy is gone"
      - alert: PiccoloNoMajority
        expr: piccolo_slots_without_majority > 0
        for: 1m
        annotations:
          summary: "Keys are not served: start the dead nodes again, or see `piccolo recover`"
      - alert: PiccoloNoLeader
        expr: piccolo_slots_unrouted + piccolo_slots_led_by_the_dead > 0
        for: 30s
        annotations:
          summary: "Commands wait for a leader: `piccolo status` says why"
      - alert: PiccoloCopiesMissing
        expr: piccolo_slots_short_of_copies > 0
        for: 5m
        annotations:
          summary: "A node is missing: one more crash may stop slots, and two lose keys"
      - alert: PiccoloAlmostFull
        expr: >-
          piccolo_memory_used_bytes / (piccolo_memory_limit_bytes > 0) > 0.9
          unless piccolo_memory_evicts == 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} soon refuses writes: add a node, or raise --max-memory"
      # A cache that is full is well. One in which keys hardly stay is of little use.
      - alert: PiccoloCacheTooSmall
        expr: piccolo_keys / (rate(piccolo_evicted_keys_total[10m]) > 0) < 600
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} evicts keys within 10 minutes: raise --max-memory"
      - alert: PiccoloDiskTrouble
        expr: piccolo_log_state > 0
        for: 1m
        annotations:
          summary: "The disk of {{ $labels.instance }} holds writes up: see `piccolo status`"
      - alert: PiccoloMovesPaused
        expr: piccolo_migration_paused == 1
        for: 1h
        annotations:
          summary: "Slots wait to move, until `piccolo moves resume`"
  - name: cerializer
    rules:
      - alert: CerializerDown
        expr: up{job="cerializer"} == 0
        for: 1m
        annotations:
          summary: "The REST gateway {{ $labels.instance }} does not answer: start it again"
