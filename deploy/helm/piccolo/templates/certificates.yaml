{{- /* Not empty if the generated certificate is for another clusterDomain. */}}
{{- define "piccolo.hasOutdatedCertificate" -}}
{{- $name := include "piccolo.name" . }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (print $name "-tls") }}
{{- $pem := dig "data" "tls.crt" "" $secret | b64dec }}
{{- /* Helm cannot parse a certificate, but in DER a name follows its length. */}}
{{- $der := regexReplaceAll `-----[A-Z ]+-----|\s` $pem "" | b64dec }}
{{- $host := include "piccolo.host" . }}
{{- $encoded := ternary (printf "%c%s" (len $host) $host) $host (lt (len $host) 128) }}
{{- if and (contains (print $name "-ca") $der) (not (contains $encoded $der)) }}true{{ end }}
{{- end }}

{{- $name := include "piccolo.name" . }}
{{- $authorities := list }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "piccolo.tlsSecret" .) }}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and (not $nodes) (include "piccolo.hasOutdatedCertificate" .) }}
{{- $old = dict }}
{{- end }}
---
{{ include "piccolo.secretHeader" (list . "-tls") }}
type: kubernetes.io/tls
data:
  {{- if and $old (not (include "piccolo.isRotating" (list . "certificate" $old))) }}
  {{- $authorities = get $old.data "ca.crt" | b64dec | list }}
  {{- toYaml $old.data | nindent 2 }}
  {{- else }}
  {{- /* localhost is for `kubectl port-forward`. */}}
  {{- $hosts := list "localhost" (print "*." (include "piccolo.nodesHost" .)) }}
  {{- range list $name (print $name "-rest") }}
  {{- $short := print . "." $.Release.Namespace }}
  {{- $full := print . "." (include "piccolo.domain" $) }}
  {{- $hosts = concat $hosts (list . $short (print $short ".svc") $full) }}
  {{- end }}

  {{- $installed := list }}
  {{- $generated := list }}
  {{- $data := $old.data | default dict }}
  {{- range $suffix := list "" ".alternate" }}
  {{- with get $data (print "tls.crt" $suffix) }}
  {{- $issuer := get $data (print "issuer.crt" $suffix) | default (get $data "ca.crt") }}
  {{- $key := get $data (print "tls.key" $suffix) }}
  {{- $installed = list (b64dec .) (b64dec $key) (b64dec $issuer) | append $installed }}
  {{- end }}
  {{- /* Some clients try only the first authority of a name. */}}
  {{- $subject := print $name "-ca-" (randAlphaNum 8) }}
  {{- $authority := genCAWithKey $subject 3650 (genPrivateKey "ecdsa") }}
  {{- $issued := genSignedCertWithKey $name nil $hosts 3650 $authority (genPrivateKey "ecdsa") }}
  {{- $generated = list $issued.Cert $issued.Key $authority.Cert | append $generated }}
  {{- end }}

  {{- $rotated := include "piccolo.rotate" (list . "certificate" $old $installed $generated) }}
  {{- /* ca.crt has both authorities during a rotation, so issuer.crt tells them apart. */}}
  {{- $keys := list "tls.crt" "tls.key" "issuer.crt" }}
  {{- if eq (include "piccolo.wantedStep" (list . "certificate")) "finish" }}
  {{- $keys = initial $keys }}
  {{- end }}
  {{- range $position, $files := fromJsonArray $rotated }}
  {{- range $at, $key := $keys }}
  {{ $key }}{{ if $position }}.alternate{{ end }}: {{ index $files $at | b64enc }}
  {{- end }}
  {{- $authorities = last $files | append $authorities }}
  {{- end }}
  ca.crt: {{ join "\n" $authorities | b64enc }}
  {{- end }}
{{- end }}

{{- if and .Values.tls.enabled .Values.tls.authorities }}
---
{{ include "piccolo.secretHeader" (list . "-authorities") }}
data:
  ca.crt: {{ append $authorities .Values.tls.authorities | join "\n" | b64enc }}
{{- end }}
