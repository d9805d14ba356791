{{- define "piccolo.monitoringMetadata" -}}
{{ include "piccolo.metadata" . }}
    {{- with (first .).Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{ include "piccolo.monitoringMetadata" (list . "") }}
spec:
  selector:
    matchLabels:
      {{- include "piccolo.labels" . | nindent 6 }}
  endpoints:
    {{- range $port, $program := dict "metrics" "piccolo" "rest" "cerializer" }}
    - port: {{ $port }}
      interval: 15s
      # The rules and dashboards tell clusters apart by job, and nodes by instance.
      relabelings:
        - targetLabel: job
          replacement: {{ $program }}/{{ $.Release.Namespace }}/{{ include "piccolo.name" $ }}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if and (eq $port "rest") $.Values.rest.enabled }}
      authorization: {credentials: {name: "{{ include "piccolo.secret" $ }}", key: rest.token}}
      {{- end }}
      {{- if include "piccolo.schemeSuffix" $ }}
      scheme: https
      tlsConfig:
        serverName: {{ include "piccolo.host" $ }}
        ca: {secret: {name: "{{ include "piccolo.authoritySecret" $ }}", key: ca.crt}}
      {{- end }}
    {{- end }}
{{- end }}

{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "piccolo.monitoringMetadata" (list . "") }}
spec:
  groups:
    {{- range list "alerts" "recording" }}
    {{- $text := $.Files.Get (printf "files/%s.yml" .) }}
    {{- $rules := regexReplaceAll `job="(\w+)"` $text `job=~"${1}/.+"` | fromYaml }}
    {{- toYaml $rules.groups | nindent 4 }}
    {{- end }}
{{- end }}

{{- if .Values.monitoring.dashboards }}
---
apiVersion: v1
kind: ConfigMap
{{ include "piccolo.monitoringMetadata" (list . "-dashboards") }}
    {{- if not .Values.monitoring.labels.grafana_dashboard }}
    grafana_dashboard: "1"
    {{- end }}
data:
  {{- range $path, $_ := .Files.Glob "files/*.json" }}
  piccolo-{{ base $path }}: {{ $.Files.Get $path | quote }}
  {{- end }}
{{- end }}
