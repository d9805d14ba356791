{{- /* An upgrade reuses what was generated. */}}
{{- if not .Values.existingSecret }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "piccolo.secret" .) }}
---
{{ include "piccolo.secretHeader" (list . "") }}
data:
  {{- range $credential, $key := dict "password" "password" "restToken" "rest.token" }}
  {{- $values := include "piccolo.rotateKey" (list $ $credential $old $key) | fromJsonArray }}
  {{- include "piccolo.secretEntries" (list $key $values) | nindent 2 }}
  {{- end }}
  {{- /* These files have one line for each value. */}}
  {{- range $credential, $key := dict "clusterKey" "cluster.key" "adminToken" "admin.token" }}
  {{- $text := dig "data" $key "" $old | b64dec }}
  {{- if or (not $text) (include "piccolo.isRotating" (list $ $credential $old)) }}
  {{- $lines := regexFindAll `(?m)^[^#\s]\S*` $text 2 }}
  {{- $generated := list (include "piccolo.random" .) (include "piccolo.random" .) }}
  {{- $values := include "piccolo.rotate" (list $ $credential $old $lines $generated) }}
  {{- $text = fromJsonArray $values | join "\n" }}
  {{- end }}
  {{ $key }}: {{ b64enc $text }}
  {{- end }}
{{- end }}

{{- if not .Values.existingUsersSecret }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "piccolo.usersSecret" .) }}
{{- /* A file without users undoes no ACL SETUSER, but a rollback to it removes later users. */}}
{{- $file := "# No users.\n" }}
{{- if include "piccolo.hasUsers" . }}
{{- $file = "user default on requirepass ~* &* +@all\n" }}
{{- end }}
---
{{ include "piccolo.secretHeader" (list . "-users") }}
data:
  {{- range $user, $rules := .Values.users }}
  {{- if $rules }}
  {{- $passwords := include "piccolo.rotateKey" (list $ "users" $old $user) | fromJsonArray }}
  {{- $hashes := list }}
  {{- range $passwords }}
  {{- $hashes = sha256sum . | print "#" | append $hashes }}
  {{- end }}
  {{- $file = printf "%suser %s on %s %s\n" $file $user (sortAlpha $hashes | join " ") $rules }}
  {{- include "piccolo.secretEntries" (list $user $passwords) | nindent 2 }}
  {{- end }}
  {{- end }}
  users.acl: {{ b64enc $file }}
{{- end }}
