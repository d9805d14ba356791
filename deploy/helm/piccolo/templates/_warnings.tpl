{{/* A Kubernetes quantity as a number. */}}
{{- define "piccolo.quantity" -}}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) }}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- mulf (toString . | trimSuffix $unit) (get $factors $unit) }}
{{- end }}

{{/* The Secret of the running nodes' certificate, unless old and new pods trust each other. */}}
{{- define "piccolo.incompatibleTlsSecret" -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "piccolo.name" .) }}
{{- $mounted := dict }}
{{- range dig "spec" "template" "spec" "volumes" list $nodes }}
{{- range dig "projected" "sources" list . }}
{{- if (.secret).items }}
{{- $_ := set $mounted (first .secret.items).key .secret.name }}
{{- end }}
{{- end }}
{{- end }}
{{- $wanted := include "piccolo.tlsSecret" . }}
{{- if and .Values.tls.enabled (ne (get $mounted "tls.crt" | default $wanted) $wanted) }}
{{- $running := get $mounted "tls.crt" }}
{{- $files := list }}
{{- range list $running (get $mounted "ca.crt") $wanted }}
{{- $secret := lookup "v1" "Secret" $.Release.Namespace . }}
{{- $text := dig "data" "ca.crt" "" $secret | b64dec | default $.Values.tls.authorities }}
{{- $files = $text | default "" | append $files }}
{{- end }}
{{- $newTrust := .Values.tls.authorities | default (last $files) }}
{{- if not (and (include "piccolo.shareCertificate" (rest $files))
  (include "piccolo.shareCertificate" (list (first $files) $newTrust))) }}
{{- $running }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if a certificate is in both texts. Takes (list PEM PEM). */}}
{{- define "piccolo.shareCertificate" -}}
{{- range regexFindAll "BEGINCERTIFICATE-----[^-]+" (nospace (last .)) -1 }}
{{- if contains . (nospace (first $)) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Values that can work, but probably are mistakes. */}}
{{- define "piccolo.warnings" -}}
{{- $resources := .Values.resources | default dict }}
{{- $limit := ($resources.limits).memory }}
{{- $memory := get .Values.settings "max-memory" }}
{{- if and $limit $memory }}
{{- $text := regexReplaceAll " ?([KMGT]).*" (toString $memory | upper) "${1}i" }}
{{- $bytes := include "piccolo.quantity" $text | float64 }}
{{- if ge $bytes (include "piccolo.quantity" $limit | float64) }}
WARNING: settings.max-memory is not below resources.limits.memory, so a full node is killed.
  Raise the limit, or omit max-memory.
{{- end }}
{{- end }}
{{- if and .Values.cache (not (or $limit $memory)) }}
WARNING: resources.limits.memory is unset, so the cache never evicts. Set it.
{{- end }}
{{- if and .Values.cache (has (int .Values.replicas) (list 1 2)) }}
WARNING: replicas is below 3, and a cache needs three nodes for failover. Raise it.
{{- end }}
{{- if eq (int .Values.settings.replicas) 2 }}
WARNING: settings.replicas is 2, which has no failover: after a crash, slots fail until that pod
  returns or `piccolo remove` removes it. Use 3, or cache=true for a cache.
{{- end }}
{{- with ($resources.limits).cpu | default ($resources.requests).cpu }}
{{- if gt (float64 $.Values.settings.shards) (include "piccolo.quantity" . | ceil) }}
WARNING: settings.shards exceeds the CPUs in resources ({{ . }}). Give each shard one core.
{{- end }}
{{- end }}
{{- with .Values.terminationGracePeriodSeconds }}
{{- if lt (int .) (mul 60 $.Values.replicas) }}
WARNING: terminationGracePeriodSeconds allows less than a minute for each pod's restart, so pods
  may be killed while they wait for their turn. Raise it.
{{- end }}
{{- end }}
{{- if and .Values.localReads .Values.rest.enabled (lt (int .Values.rest.replicas) 3) }}
WARNING: rest.replicas is below 3, and the REST clients of a zone without a gateway use another
  zone. Raise it to the number of zones.
{{- end }}
{{- if not (or .Chart.IsRoot .Values.fullnameOverride .Values.nameSuffix) }}
WARNING: Piccolo's Service has the release's name, which the parent chart may use too. Set
  nameSuffix in new releases. An installed release would get new, empty volumes.
{{- end }}
{{- if and .Release.IsUpgrade .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- if include "piccolo.hasOutdatedCertificate" . }}
WARNING: The generated certificate does not name {{ include "piccolo.host" . }}. Correct
  clusterDomain, or uninstall and install again, which keeps the data.
{{- end }}
{{- end }}
{{- if include "piccolo.incompatibleTlsSecret" . }}
WARNING: The running nodes may not trust the new certificate's authority. If a restarted pod cannot
  rejoin them, run `helm rollback {{ .Release.Name }}`, and first set tls.authorities: see
  "Replace the authority" in docs/operations/kubernetes-credentials.md.
{{- end }}
{{- end }}
