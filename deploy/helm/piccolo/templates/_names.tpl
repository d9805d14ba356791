{{- define "piccolo.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "piccolo.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS name of the Service for clients. */}}
{{- define "piccolo.host" -}}
{{ include "piccolo.name" . }}.{{ include "piccolo.domain" . }}
{{- end }}

{{/* The DNS name of the headless Service, under which each node has its own. */}}
{{- define "piccolo.nodesHost" -}}
{{ include "piccolo.name" . }}-nodes.{{ include "piccolo.domain" . }}
{{- end }}

{{- define "piccolo.secret" -}}
{{ .Values.existingSecret | default (include "piccolo.name" .) }}
{{- end }}

{{- define "piccolo.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "piccolo.name" .) "-tls") }}
{{- end }}

{{/* Empty if the release never had users. Removing the last user takes an ACL file too. */}}
{{- define "piccolo.usersSecret" -}}
{{- $generated := print (include "piccolo.name" .) "-users" }}
{{- if .Values.existingUsersSecret }}
{{- .Values.existingUsersSecret }}
{{- else if or .Values.users (lookup "v1" "Secret" .Release.Namespace $generated) }}
{{- $generated }}
{{- end }}
{{- end }}

{{- define "piccolo.tlsMode" -}}
{{ ternary .Values.tls.mode "off" .Values.tls.enabled }}
{{- end }}

{{/* The "s" of https and rediss, once all nodes accept TLS. */}}
{{- define "piccolo.schemeSuffix" -}}
{{ if has (include "piccolo.tlsMode" .) (list "prefer" "require") }}s{{ end }}
{{- end }}

{{- define "piccolo.url" -}}
redis{{ include "piccolo.schemeSuffix" . }}://{{ include "piccolo.host" . }}:7379
{{- end }}

{{- define "piccolo.labels" -}}
app.kubernetes.io/name: piccolo
app.kubernetes.io/instance: {{ include "piccolo.name" . | quote }}
{{- end }}

{{/* The labels of one component, on one line. Takes (list $ COMPONENT). */}}
{{- define "piccolo.selector" -}}
{{- $labels := include "piccolo.labels" (first .) | fromYaml }}
{{- set $labels "app.kubernetes.io/component" (last .) | toJson }}
{{- end }}

{{/* Takes (list $ SUFFIX). Ends with the labels, so that the caller can add some. */}}
{{- define "piccolo.metadata" -}}
metadata:
  name: {{ print (include "piccolo.name" (first .)) (last .) | quote }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels:
    {{- include "piccolo.labels" (first .) | nindent 4 }}
{{- end }}
