# Apart from alerts_test.yml, whose evaluation interval would make 31 hours slow.

rule_files: [alerts.yml]
evaluation_interval: 1h

tests:
  # Node a forgets the backup in hour 20, and b gets the next in hour 30. Job y never has one.
  - interval: 1h
    input_series:
      - {series: 'piccolo_backup_timestamp_seconds{job="x", instance="a"}', values: 1x19 0x12}
      - {series: 'piccolo_backup_timestamp_seconds{job="x", instance="b"}', values: 0x29 108000x2}
      - {series: 'piccolo_backup_timestamp_seconds{job="y", instance="c"}', values: 0x32}
    alert_rule_test:
      - {eval_time: 25h, alertname: PiccoloBackupOld}
      - eval_time: 27h
        alertname: PiccoloBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: x}
            exp_annotations:
              summary: "The last backup is older than 26 hours: run `piccolo backup`"
      - {eval_time: 31h, alertname: PiccoloBackupOld}
