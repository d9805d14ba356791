{{/* The fields that all pods share. */}}
{{- define "piccolo.pod" -}}
# Service link variables, such as PICCOLO_PORT, would look like misspelled settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if get $.Values . }}
{{ . }}: {{ get $.Values . | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "piccolo.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* A container that runs `piccolo status`. Takes (list $ FLAG...). */}}
{{- define "piccolo.statusContainer" -}}
{{- $root := first . -}}
- name: status
  {{- include "piccolo.container" $root | nindent 2 }}
  args:
    - status
    - --admin={{ include "piccolo.host" $root }}:7381
    - --admin-token=/etc/piccolo/admin.token
    {{- if include "piccolo.schemeSuffix" $root }}
    - --tls-ca=/etc/piccolo/ca.crt
    {{- end }}
    {{- rest . | toYaml | nindent 4 }}
  resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
  volumeMounts: [{name: secrets, mountPath: /etc/piccolo}]
{{- end }}

{{/* The source of a variable. Takes (list $ KEY). */}}
{{- define "piccolo.fromSecret" -}}
valueFrom: {secretKeyRef: {name: "{{ include "piccolo.secret" (first .) }}", key: {{ last . }}}}
{{- end }}

{{/*
The volume `secrets`, with only the files that a pod needs. Takes (list $ FILE...), and skips the
files of features that are off.
*/}}
{{- define "piccolo.secretsVolume" -}}
{{- $root := first . }}
{{- $main := include "piccolo.secret" $root }}
{{- $tls := and $root.Values.tls.enabled (include "piccolo.tlsSecret" $root) }}
{{- $secrets := dict "cluster.key" $main "admin.token" $main "tls.crt" $tls "tls.key" $tls
  "ca.crt" $tls "users.acl" (include "piccolo.usersSecret" $root) }}
{{- $sources := list }}
{{- range $file := rest . }}
{{- with get $secrets $file }}
{{- $items := list (dict "key" $file "path" $file) }}
{{- $sources = append $sources (dict "secret" (dict "name" . "items" $items)) }}
{{- end }}
{{- end -}}
{name: secrets, projected: {defaultMode: 0440, sources: {{ toJson $sources }}}}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "piccolo.spread" -}}
{{- $zones := (first .).Values.zones -}}
topologySpreadConstraints:
  {{- if not (and $zones.enabled (eq $zones.label "kubernetes.io/hostname")) }}
  - labelSelector: {matchLabels: {{ include "piccolo.selector" . }}}
    topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
  {{- end }}
  {{- if $zones.enabled }}
  - labelSelector: {matchLabels: {{ include "piccolo.selector" . }}}
    topologyKey: {{ $zones.label }}
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
  {{- end }}
{{- end }}
