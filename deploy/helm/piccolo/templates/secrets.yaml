{{- /* An upgrade reuses what was generated. Like the volumes, the Secrets outlive the release. */}}
{{- $name := include "piccolo.name" . }}
{{- if not .Values.existingSecret }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
---
apiVersion: v1
kind: Secret
{{ include "piccolo.metadata" (list . "") }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- range list "password" "cluster.key" "admin.token" "rest.token" }}
  {{ . }}: {{ dig "data" . (randBytes 32 | sha256sum | trunc 32 | b64enc) $old }}
  {{- end }}
{{- end }}

{{- if and (include "piccolo.usersSecret" .) (not .Values.existingUsersSecret) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "piccolo.usersSecret" .) }}
{{- $file := "user default on requirepass ~* &* +@all\n" }}
---
apiVersion: v1
kind: Secret
{{ include "piccolo.metadata" (list . "-users") }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- range $user, $rules := .Values.users }}
  {{- if $rules }}
  {{- $password := dig "data" $user "" $old | b64dec | default (randAlphaNum 32) }}
  {{- $file = printf "%suser %s on #%s %s\n" $file $user (sha256sum $password) $rules }}
  {{ quote $user }}: {{ b64enc $password }}
  {{- end }}
  {{- end }}
  users.acl: {{ b64enc $file }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
---
apiVersion: v1
kind: Secret
{{ include "piccolo.metadata" (list . "-tls") }}
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (include "piccolo.tlsSecret" .) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- /* localhost is for `kubectl port-forward`. */}}
  {{- $hosts := list "localhost" (print "*." (include "piccolo.nodesHost" .)) }}
  {{- range list $name (print $name "-rest") }}
  {{- $short := print . "." $.Release.Namespace }}
  {{- $full := print . "." (include "piccolo.domain" $) }}
  {{- $hosts = concat $hosts (list . $short (print $short ".svc") $full) }}
  {{- end }}
  {{- $authority := genCAWithKey (print $name "-ca") 3650 (genPrivateKey "ecdsa") }}
  {{- $issued := genSignedCertWithKey $name nil $hosts 3650 $authority (genPrivateKey "ecdsa") }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $issued.Cert }}
  tls.key: {{ b64enc $issued.Key }}
  {{- end }}
{{- end }}
