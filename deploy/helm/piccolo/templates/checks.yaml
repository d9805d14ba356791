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
{{- if and (eq (toString .Values.tls.clientCertificates) "require")
  (ne (include "piccolo.tlsMode" .) "require") }}
{{- fail "tls.clientCertificates=require needs tls.enabled=true and tls.mode=require" }}
{{- end }}
{{- if and (ne (include "piccolo.wantedStep" (list . "certificate")) "finish")
  (or (not .Values.tls.enabled) .Values.tls.existingSecret .Values.tls.authorities) }}
{{- fail "rotation.certificate needs tls.enabled, without tls.existingSecret or tls.authorities" }}
{{- end }}
{{- if and .Values.users .Values.existingUsersSecret }}
{{- fail "set either users or existingUsersSecret" }}
{{- end }}
{{- if hasKey (.Values.users | default dict) "default" }}
{{- fail "users.default is reserved for the gateway and the backups: choose another name" }}
{{- end }}
{{- if and .Values.settings.sync (not .Values.persistence.enabled) }}
{{- fail "settings.sync needs persistence.enabled=true" }}
{{- end }}
{{- with .Values.compatibleWith }}
{{- if regexMatch "^0\\.[0-6](\\.|$)" . }}
{{- fail "compatibleWith is too old: first finish the upgrade to 0.7.0, with its chart and image and an empty compatibleWith" }}
{{- else if ne . "0.7.0" }}
{{- fail "compatibleWith must be 0.7.0, the only earlier release to which the nodes can return" }}
{{- end }}
{{- end }}
{{- if .Values.cache }}
{{- if gt (int .Values.settings.replicas) 1 }}
{{- fail "a cache has one copy of each key: remove settings.replicas, or set cache=false" }}
{{- end }}
{{- if .Values.settings.sync }}
{{- fail "a cache keeps no keys on disk: remove settings.sync" }}
{{- end }}
{{- if .Values.localReads }}
{{- fail "a cache has no followers that could serve reads: remove localReads" }}
{{- end }}
{{- end }}
{{- if .Values.localReads }}
{{- if or (eq (toString .Values.settings.acks) "leader") (gt (int .Values.settings.replicas) 3) }}
{{- fail "localReads needs settings.acks=majority, and settings.replicas of at most 3" }}
{{- end }}
{{- if ne .Values.zones.label "topology.kubernetes.io/zone" }}
{{- fail "localReads needs zones.label=topology.kubernetes.io/zone, by which Services route" }}
{{- end }}
{{- /* Kubernetes 1.30 drops trafficDistribution without an error. */}}
{{- if semverCompare "<1.31.0-0" .Capabilities.KubeVersion.Version }}
{{- fail "localReads needs Kubernetes 1.31: upgrade, or run `piccolo config set local-reads yes`" }}
{{- end }}
{{- end }}
{{- if and $backup.location (not (regexMatch "^s3://[^/ ]+/(.+/)?$" $backup.location)) }}
{{- fail "backup.location must be s3://BUCKET/PREFIX/, with the last slash" }}
{{- end }}
{{- if and $backup.location (not (include "piccolo.hasBucketAccess" .)) }}
{{- fail "backup.location needs backup.existingSecret, backup.serviceAccount or backup.env" }}
{{- end }}
{{- if and ($backup.serviceAccount).annotations (not $backup.serviceAccount.create) }}
{{- fail "backup.serviceAccount.annotations needs backup.serviceAccount.create=true" }}
{{- end }}
{{- if and $backup.follow (not $backup.location) }}
{{- fail "backup.follow needs backup.location" }}
{{- end }}

{{- /* `helm template` can look nothing up, and a parent chart may create the Secrets later. */}}
{{- if and .Chart.IsRoot (lookup "v1" "ServiceAccount" .Release.Namespace "default") }}
{{- $restToken := ternary "rest.token" "" .Values.rest.enabled }}
{{- $main := list .Values.existingSecret "password" "cluster.key" "admin.token" $restToken }}
{{- range $credential, $key := dict "password" "password" "restToken" "rest.token" }}
{{- if ne (include "piccolo.wantedStep" (list $ $credential)) "finish" }}
{{- $main = print $key ".alternate" | append $main }}
{{- end }}
{{- end }}
{{- with $backup.existingSecret }}
{{- if not (lookup "v1" "Secret" $.Release.Namespace .) }}
{{- fail (printf "first create the Secret %s, with the AWS_ variables" .) }}
{{- end }}
{{- end }}
{{- $authority := empty .Values.tls.authorities | ternary "ca.crt" "" }}
{{- range list $main
  (list .Values.existingUsersSecret "users.acl")
  (list .Values.tls.existingSecret "tls.crt" "tls.key" $authority) }}
{{- $keys := rest . | compact }}
{{- with $secret := first . }}
{{- $found := lookup "v1" "Secret" $.Release.Namespace $secret }}
{{- range $keys }}
{{- $isEmptyAllowed := and (eq . "users.acl") (hasKey ($found.data | default dict) .) }}
{{- if not (or (dig "data" . "" $found) $isEmptyAllowed) }}
{{- fail (printf "first create the Secret %s, with the keys %s" $secret (join ", " $keys)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
