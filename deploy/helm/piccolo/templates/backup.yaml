{{- /* A pod that reaches the cluster and the bucket. Takes (list $ COMPONENT COMMAND). */}}
{{- define "piccolo.backupPod" -}}
{{- $root := first . }}
{{- $backup := $root.Values.backup }}
{{- /* The recorder restarts only for the credentials that it uses. */}}
{{- $steps := pick ($root.Values.rotation | default dict) "certificate" }}
{{- if has ($root.Values.rotation).password (list "switch" "finish") }}
{{- $_ := set $steps "password" "switch" }}
{{- end }}
{{- $annotations := dict "piccolo/rotation" (toJson $steps)
  "kubectl.kubernetes.io/default-container" "backup" }}
{{- include "piccolo.podMetadata" (append (initial .) $annotations) }}
spec:
  {{- include "piccolo.pod" $root | nindent 2 }}
  automountServiceAccountToken: false
  {{- with include "piccolo.backupAccount" $root }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  containers:
    - name: backup
      {{- include "piccolo.container" $root | nindent 6 }}
      command: {{ last . | toJson }}
      {{- with $backup.existingSecret }}
      envFrom: [{secretRef: {name: {{ quote . }}}}]
      {{- end }}
      env:
        - {name: PICCOLO_BACKUP_FROM, value: {{ include "piccolo.url" $root | quote }}}
        - {name: PICCOLO_RESTORE_TO, value: {{ include "piccolo.url" $root | quote }}}
        - name: PICCOLO_REQUIREPASS
          {{ include "piccolo.fromSecret" (list $root "password") }}
        {{- if include "piccolo.schemeSuffix" $root }}
        {{- include "piccolo.tlsVariables" $root | nindent 8 }}
        {{- end }}
        {{- range $backup.env }}
        - {{ toJson . }}
        {{- end }}
      resources: {{ toJson $backup.resources }}
      volumeMounts:
        - {name: secrets, mountPath: /etc/piccolo}
        - {name: temporary, mountPath: /tmp}
        {{- if $backup.existingSecret }}
        - {name: s3, mountPath: /etc/piccolo-s3}
        {{- end }}
        {{- range $backup.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - {{ include "piccolo.clientVolume" (list $root) }}
    - {name: temporary, emptyDir: {}}
    {{- with $backup.existingSecret }}
    - {name: s3, secret: {secretName: {{ quote . }}}}
    {{- end }}
    {{- range $backup.volumes }}
    - {{ toJson . }}
    {{- end }}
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

{{- if ($backup.serviceAccount).create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "piccolo.backupAccount" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "piccolo.labels" . | nindent 4 }}
  annotations: {{ $backup.serviceAccount.annotations | default dict | toJson }}
{{- end }}

{{- if include "piccolo.hasBucketAccess" . }}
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
    {{- /* A recorder that gave up on a starting cluster would fail `helm install --wait`. */}}
    {{- $recorder := concat $command (list "--follow" "--wait=300") }}
    {{- include "piccolo.backupPod" (list . "backup" $recorder) | nindent 4 }}
    {{- else }}
    {{- include "piccolo.backupPod" (list . "backup" (list "sleep" "infinity")) | nindent 4 }}
      # As process 1, sleep ignores SIGTERM.
      terminationGracePeriodSeconds: 1
    {{- end }}
{{- end }}
