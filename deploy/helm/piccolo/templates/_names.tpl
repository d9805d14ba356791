{{- define "piccolo.name" -}}
{{ .Values.fullnameOverride | default (list .Release.Name .Values.nameSuffix | compact | join "-") }}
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

{{/* The Secret with the trusted ca.crt. */}}
{{- define "piccolo.authoritySecret" -}}
{{- if .Values.tls.authorities }}
{{- include "piccolo.name" . }}-authorities
{{- else }}
{{- include "piccolo.tlsSecret" . }}
{{- end }}
{{- end }}

{{- define "piccolo.usersSecret" -}}
{{ .Values.existingUsersSecret | default (print (include "piccolo.name" .) "-users") }}
{{- end }}

{{/* Empty if the release never had users. */}}
{{- define "piccolo.hasUsers" -}}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "piccolo.usersSecret" .) }}
{{- $hadUsers := dig "data" "users.acl" "" $old | b64dec | contains "user " }}
{{- if or .Values.users .Values.existingUsersSecret $hadUsers }}true{{ end }}
{{- end }}

{{/* Empty if there is no backup pod. */}}
{{- define "piccolo.hasBucketAccess" -}}
{{- $backup := .Values.backup }}
{{- if or $backup.existingSecret $backup.env (include "piccolo.backupAccount" .) }}true{{ end }}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "piccolo.backupAccount" -}}
{{- with .Values.backup.serviceAccount }}
{{- if or .name .create }}
{{- .name | default (print (include "piccolo.name" $) "-backup") }}
{{- end }}
{{- end }}
{{- end }}

{{/* The value of --tls-auth-clients, or empty. */}}
{{- define "piccolo.authClients" -}}
{{- if .Values.tls.enabled }}
{{- get (dict "optional" "optional" "require" "yes") (toString .Values.tls.clientCertificates) }}
{{- end }}
{{- end }}

{{- define "piccolo.anyAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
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

{{/* A Service for clients, up to its selector. Takes (list $ SUFFIX VALUES). */}}
{{- define "piccolo.service" -}}
apiVersion: v1
kind: Service
{{ include "piccolo.metadata" (initial .) }}
  {{- with (last .).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- range $field, $value := omit (last .) "annotations" }}
  {{- if $value }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- if (first .).Values.localReads }}
  {{- /* Both mean the same. Kubernetes 1.34 accepts the new name, and deprecates the old one. */}}
  {{- $isNew := semverCompare ">=1.34.0-0" (first .).Capabilities.KubeVersion.Version }}
  trafficDistribution: {{ ternary "PreferSameZone" "PreferClose" $isNew }}
  {{- end }}
{{- end }}

{{/* Not empty if the pods are spread over zones, and the nodes know theirs. */}}
{{- define "piccolo.hasZones" -}}
{{ if or .Values.zones.enabled .Values.localReads }}true{{ end }}
{{- end }}

{{/* Not empty if the nodes' Service is reachable from outside. It then omits the admin port. */}}
{{- define "piccolo.isExposed" -}}
{{ if has (.Values.service).type (list "NodePort" "LoadBalancer") }}true{{ end }}
{{- end }}
