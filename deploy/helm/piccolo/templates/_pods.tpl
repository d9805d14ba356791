{{/* Takes (list $ COMPONENT ANNOTATIONS). A change of the annotations restarts the pods. */}}
{{- define "piccolo.podMetadata" -}}
{{- $values := (first .).Values }}
{{- $labels := include "piccolo.selector" (initial .) | fromJson }}
{{- with $values.tls.authorities }}
{{- $_ := set (last $) "piccolo/authorities" (sha256sum .) }}
{{- end -}}
metadata:
  labels: {{ merge $labels ($values.podLabels | default dict) | toJson }}
  annotations: {{ merge (last .) ($values.podAnnotations | default dict) | toJson }}
{{- end }}

{{/* OpenShift assigns the group, and rejects ours unless it has admitted the running pods. */}}
{{- define "piccolo.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "piccolo.name" .) }}
{{- $group := dig "spec" "template" "spec" "securityContext" "fsGroup" 0 $nodes }}
{{- if and (eq (int $context.fsGroup) 7379) (not (and $group $nodes.status.replicas)) }}
{{- $context = omit $context "fsGroup" }}
{{- end }}
{{- end }}
{{- toJson $context }}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "piccolo.pod" -}}
# Service link variables, such as PICCOLO_PORT, would look like misspelled settings.
enableServiceLinks: false
securityContext: {{ include "piccolo.podSecurityContext" . }}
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

{{/* The variables with which a `piccolo` command uses TLS. */}}
{{- define "piccolo.tlsVariables" -}}
- {name: PICCOLO_TLS_CA, value: /etc/piccolo/ca.crt}
{{- if include "piccolo.authClients" . }}
- {name: PICCOLO_TLS_CERT, value: /etc/piccolo/tls.crt}
- {name: PICCOLO_TLS_KEY, value: /etc/piccolo/tls.key}
{{- end }}
{{- end }}

{{/* piccolo.secretsVolume, with the files of piccolo.tlsVariables added. */}}
{{- define "piccolo.clientVolume" -}}
{{- $files := append . "ca.crt" }}
{{- if include "piccolo.authClients" (first .) }}
{{- $files = concat $files (list "tls.crt" "tls.key") }}
{{- end }}
{{- include "piccolo.secretsVolume" $files }}
{{- end }}

{{/* The source of a variable. Takes (list $ KEY). */}}
{{- define "piccolo.fromSecret" -}}
{{- $source := dict "name" (include "piccolo.secret" (first .)) "key" (last .) }}
{{- if hasSuffix ".alternate" (last .) }}
{{- $_ := set $source "optional" true }}
{{- end -}}
valueFrom: {secretKeyRef: {{ toJson $source }}}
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
  "ca.crt" (and $tls (include "piccolo.authoritySecret" $root))
  "users.acl" (include "piccolo.usersSecret" $root) }}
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
{{- $zones := (first .).Values.zones }}
{{- $hasZones := include "piccolo.hasZones" (first .) -}}
topologySpreadConstraints:
  {{- if not (and $hasZones (eq $zones.label "kubernetes.io/hostname")) }}
  - labelSelector: {matchLabels: {{ include "piccolo.selector" . }}}
    topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
  {{- end }}
  {{- if $hasZones }}
  - labelSelector: {matchLabels: {{ include "piccolo.selector" . }}}
    topologyKey: {{ $zones.label }}
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
  {{- end }}
{{- end }}
