{{- /* A pod that reaches the cluster and the bucket. Takes (list $ COMPONENT COMMAND). */}}
{{- define "piccolo.backupPod" -}}
{{- $root := first . -}}
metadata:
  labels: {{ include "piccolo.selector" (initial .) }}
  {{- $default := dict "kubectl.kubernetes.io/default-container" "backup" }}
  annotations: {{ merge $default $root.Values.podAnnotations | toJson }}
spec:
  {{- include "piccolo.pod" $root | nindent 2 }}
  automountServiceAccountToken: false
  {{- if $root.Values.backup.follow }}
  # The recorder exits if it finds no cluster at its start, which would fail `helm install --wait`.
  initContainers:
    {{- include "piccolo.statusContainer" (list $root "--wait=15") | nindent 4 }}
  {{- end }}
  containers:
    - name: backup
      {{- include "piccolo.container" $root | nindent 6 }}
      command: {{ last . | toJson }}
      envFrom: [{secretRef: {name: {{ quote $root.Values.backup.existingSecret }}}}]
      env:
        - {name: PICCOLO_BACKUP_FROM, value: {{ include "piccolo.url" $root | quote }}}
        - {name: PICCOLO_RESTORE_TO, value: {{ include "piccolo.url" $root | quote }}}
        - name: PICCOLO_REQUIREPASS
          {{ include "piccolo.fromSecret" (list $root "password") }}
        {{- if include "piccolo.schemeSuffix" $root }}
        - {name: PICCOLO_TLS_CA, value: /etc/piccolo/ca.crt}
        {{- end }}
      resources: {{ toJson $root.Values.backup.resources }}
      volumeMounts:
        - {name: secrets, mountPath: /etc/piccolo}
        - {name: s3, mountPath: /etc/piccolo-s3}
        - {name: temporary, mountPath: /tmp}
  volumes:
    {{- $token := ternary "admin.token" "" $root.Values.backup.follow }}
    - {{ include "piccolo.secretsVolume" (list $root "ca.crt" $token) }}
    - {name: s3, secret: {secretName: {{ quote $root.Values.backup.existingSecret }}}}
    - {name: temporary, emptyDir: {}}
{{- end }}

{{- $backup := .Values.backup }}
{{- $command := list "piccolo" "backup" $backup.location (print "--keep=" (int $backup.keep)) }}
{{- if and $backup.location (not $backup.follow) }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "piccolo.metadata" (list . "-backup") }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # With Forbid, a pod that never starts would block all later backups.
      activeDeadlineSeconds: 43200
      template:
        {{- include "piccolo.backupPod" (list . "backup-job" $command) | nindent 8 }}
          restartPolicy: Never
{{- end }}

{{- if $backup.existingSecret }}
---
# The recorder, or else an idle pod. Restores run here, so the nodes need no access to the bucket.
apiVersion: apps/v1
kind: Deployment
{{ include "piccolo.metadata" (list . "-backup") }}
spec:
  selector: {matchLabels: {{ include "piccolo.selector" (list . "backup") }}}
  # A location has one recorder at a time.
  strategy: {type: Recreate}
  # A recorder with wrong credentials exits at once, which has to fail `helm --wait`.
  minReadySeconds: 10
  template:
    {{- if $backup.follow }}
    {{- include "piccolo.backupPod" (list . "backup" (append $command "--follow")) | nindent 4 }}
    {{- else }}
    {{- include "piccolo.backupPod" (list . "backup" (list "sleep" "infinity")) | nindent 4 }}
      # As process 1, sleep ignores SIGTERM.
      terminationGracePeriodSeconds: 1
    {{- end }}
{{- end }}
