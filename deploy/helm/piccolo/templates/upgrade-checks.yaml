{{- /* Rejects the changes that an installed release cannot make, before Helm applies any. */}}
{{- $name := include "piccolo.name" . }}
{{- $kubectl := print "kubectl -n " .Release.Namespace }}
{{- with $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}

{{- /* Nodes whose modes are two steps apart cannot reach each other. */}}
{{- $steps := dict "off" 0 "allow" 1 "prefer" 2 "require" 3 }}
{{- $new := include "piccolo.tlsMode" $ }}
{{- $old := dig "metadata" "annotations" "piccolo/tls-mode" $new . }}
{{- $distance := sub (get $steps $new) (get $steps $old) }}
{{- if and .spec.replicas (or (gt $distance 1) (lt $distance -1)) }}
{{- fail (printf "TLS is %s: move tls.mode one step per upgrade (allow, prefer, require)" $old) }}
{{- end }}

{{- /* A generated authority signs nothing else, so this rolling restart could never finish. */}}
{{- with $running := include "piccolo.incompatibleTlsSecret" $ }}
{{- $secret := lookup "v1" "Secret" $.Release.Namespace $running }}
{{- $owner := dig "metadata" "labels" "app.kubernetes.io/name" "" $secret }}
{{- $isGenerated := or (not $.Values.tls.existingSecret)
  (and (eq $running (print $name "-tls")) (eq $owner "piccolo")) }}
{{- if and $isGenerated (ge (int $nodes.status.readyReplicas) (max 2 $nodes.spec.replicas)) }}
{{- fail "the authority changes: first set tls.authorities to the old and the new one" }}
{{- end }}
{{- end }}

{{- $isCache := false }}
{{- range dig "spec" "template" "spec" "containers" list . }}
{{- $isCache = or $isCache (has "--cache" (.args | default list)) }}
{{- end }}
{{- if eq $isCache (empty $.Values.cache) }}
{{- fail "cache is fixed at installation: install a new release, and move the clients to it" }}
{{- end }}

{{- /* The running nodes would refuse the first pod that has another name. */}}
{{- range dig "spec" "template" "spec" "containers" list . }}
{{- range .env }}
{{- if and (eq .name "PICCOLO_CLUSTER_NAME") $nodes.spec.replicas $.Values.clusterName }}
{{- if ne (toString .value) $.Values.clusterName }}
{{- fail (printf "clusterName is %s: first upgrade with an empty clusterName" .value) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- $wanted := $.Values.persistence }}
{{- if eq $wanted.enabled (empty .spec.volumeClaimTemplates) }}
{{- fail "persistence.enabled is fixed at installation: restore a backup into a new release" }}
{{- end }}
{{- range .spec.volumeClaimTemplates }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "piccolo.quantity" $size) (include "piccolo.quantity" $wanted.size) }}
{{- $command := printf "%s delete statefulset %s --cascade=orphan" $kubectl $name }}
{{- fail (printf "persistence.size is %s: first enlarge each claim, and run `%s`" $size $command) }}
{{- end }}
{{- if ne ($wanted.storageClass | default "") (.spec.storageClassName | default "") }}
{{- fail "persistence.storageClass is fixed at installation: restore a backup into a new release" }}
{{- end }}
{{- end }}

{{- /* Pods that are two steps apart in a rotation refuse each other's credentials. */}}
{{- $gateway := lookup "apps/v1" "Deployment" $.Release.Namespace (print $name "-rest") }}
{{- $credentials := list "password" "restToken" "adminToken" "clusterKey" "users" "certificate" }}
{{- range $credential := $credentials }}
{{- $before := include "piccolo.installedStep" (list $nodes $credential) }}
{{- $step := include "piccolo.wantedStep" (list $ $credential) }}
{{- if and (eq $before "finish") (eq $step "switch") }}
{{- fail (printf "first upgrade with rotation.%s=prepare" $credential) }}
{{- end }}
{{- if ne (eq $before "switch") (eq $step "switch") }}
{{- range list $nodes $gateway | compact }}
{{- if or (ne (int .status.observedGeneration) (int .metadata.generation))
  (ne (int .status.updatedReplicas) (int .status.replicas)) }}
{{- $command := printf "%s rollout status %s/%s" $kubectl (lower .kind) .metadata.name }}
{{- fail (printf "rotation.%s=%s is in progress: wait with `%s`" $credential $before $command) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
