{{- /* Rejects the wrong values that values.schema.json cannot find or explain. */}}
{{- $name := include "piccolo.name" . }}
{{- $backup := .Values.backup }}

{{- if not .Values.image }}
{{- fail "image is required: add --set image=REGISTRY/piccolo:TAG" }}
{{- end }}
{{- /* A CronJob's name has at most 52 characters. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) }}
{{- fail "the release's name or fullnameOverride must be a DNS label of at most 45 characters" }}
{{- end }}
{{- if and .Values.tls.existingSecret (not .Values.tls.enabled) }}
{{- fail "tls.existingSecret needs tls.enabled=true" }}
{{- end }}
{{- if and .Values.users .Values.existingUsersSecret }}
{{- fail "set either users or existingUsersSecret" }}
{{- end }}
{{- if hasKey .Values.users "default" }}
{{- fail "users.default is reserved for the gateway and the backups: choose another name" }}
{{- end }}
{{- if and .Values.settings.sync (not .Values.persistence.enabled) }}
{{- fail "settings.sync needs persistence.enabled=true" }}
{{- end }}
{{- if and $backup.location (not (regexMatch "^s3://[^/ ]+/(.+/)?$" $backup.location)) }}
{{- fail "backup.location must be s3://BUCKET/PREFIX/, with the last slash" }}
{{- end }}
{{- if and $backup.location (not $backup.existingSecret) }}
{{- fail "backup.location needs backup.existingSecret, a Secret with the AWS_ variables" }}
{{- end }}
{{- if and $backup.follow (not $backup.location) }}
{{- fail "backup.follow needs backup.location" }}
{{- end }}

{{- /* `helm template` can look nothing up, and a parent chart may create the Secrets later. */}}
{{- if and .Chart.IsRoot (lookup "v1" "ServiceAccount" .Release.Namespace "default") }}
{{- $restToken := ternary "rest.token" "" .Values.rest.enabled }}
{{- range list
  (list .Values.existingSecret "password" "cluster.key" "admin.token" $restToken)
  (list .Values.existingUsersSecret "users.acl")
  (list .Values.tls.existingSecret "tls.crt" "tls.key" "ca.crt")
  (list $backup.existingSecret "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY") }}
{{- $keys := rest . | compact }}
{{- with $secret := first . }}
{{- $found := lookup "v1" "Secret" $.Release.Namespace $secret }}
{{- range $keys }}
{{- if not (dig "data" . "" $found) }}
{{- fail (printf "first create the Secret %s, with the keys %s" $secret (join ", " $keys)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Nodes whose modes are two steps apart cannot reach each other. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $steps := dict "off" 0 "allow" 1 "prefer" 2 "require" 3 }}
{{- $new := include "piccolo.tlsMode" $ }}
{{- $old := dig "metadata" "annotations" "piccolo/tls-mode" $new . }}
{{- $distance := sub (get $steps $new) (get $steps $old) }}
{{- if and .spec.replicas (or (gt $distance 1) (lt $distance -1)) }}
{{- fail (printf "TLS is %s: move tls.mode one step per upgrade (allow, prefer, require)" $old) }}
{{- end }}
{{- end }}
