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
              runbook_url: docs/operations/alerts.md#piccolobackupold
      - {eval_time: 31h, alertname: PiccoloBackupOld}

  # The recorder of job x is down from hour 2 to hour 4. That of job y was retired long ago.
  - interval: 1h
    input_series:
      - {series: 'piccolo_recording_lag_seconds{job="x", instance="a"}', values: 3 3 900 4500 3 3}
      - {series: 'piccolo_recording_lag_seconds{job="x", instance="b"}', values: 0x5}
      - {series: 'piccolo_recording_lag_seconds{job="y", instance="c"}', values: 100000+3600x5}
      - {series: 'piccolo_recording_gap_seconds{job="x", instance="a"}', values: 90 95x2 5000x1}
    alert_rule_test:
      - {eval_time: 1h, alertname: PiccoloRecordingBehind}
      - {eval_time: 1h, alertname: PiccoloRecordingGaps}
      - eval_time: 3h
        alertname: PiccoloRecordingBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: x}
            exp_annotations:
              summary: >-
                Recent changes are not recorded: see the log of `piccolo backup --follow`
              runbook_url: docs/operations/alerts.md#piccolorecordingbehind
      - {eval_time: 4h, alertname: PiccoloRecordingBehind}
      - eval_time: 4h
        alertname: PiccoloRecordingGaps
        exp_alerts:
          - exp_labels: {severity: warning, job: x}
            exp_annotations:
              summary: >-
                Over a minute of the last hour cannot be restored: see `piccolo restore --list`
              runbook_url: docs/operations/alerts.md#piccolorecordinggaps
      - {eval_time: 5h, alertname: PiccoloRecordingGaps}

  # The cluster loses its data in hour 2, and with it the recorder's user.
  - interval: 1h
    input_series:
      - {series: 'piccolo_recording_lag_seconds{job="x", instance="a"}', values: 3 3 0 0}
      - {series: 'piccolo_recording_lag_seconds{job="y", instance="b"}', values: 0x3}
    alert_rule_test:
      - eval_time: 3h
        alertname: PiccoloRecordingBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: x}
            exp_annotations:
              summary: >-
                Recent changes are not recorded: see the log of `piccolo backup --follow`
              runbook_url: docs/operations/alerts.md#piccolorecordingbehind
