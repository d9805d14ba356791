apiVersion: v1
kind: Pod
{{ include "piccolo.metadata" (list . "-test") }}
    {{- with omit (.Values.podLabels | default dict)
      "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- /* Other annotations may add a sidecar that never exits. */}}
  {{- $mesh := pick (.Values.podAnnotations | default dict) "sidecar.istio.io/nativeSidecar" }}
  annotations: {{ set $mesh "helm.sh/hook" "test" | toJson }}
spec:
  {{- include "piccolo.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: status
      {{- include "piccolo.container" . | nindent 6 }}
      {{- $host := include "piccolo.host" . }}
      {{- if include "piccolo.isExposed" . }}
      {{- $host = print (include "piccolo.name" .) "-0." (include "piccolo.nodesHost" .) }}
      {{- end }}
      # It waits less long than Helm, so that a failure has the status in its log.
      args: [status, "--admin={{ $host }}:7381", --check, --wait=240]
      env:
        - {name: PICCOLO_ADMIN_TOKEN, value: /etc/piccolo/admin.token}
        {{- if include "piccolo.schemeSuffix" . }}
        {{- include "piccolo.tlsVariables" . | nindent 8 }}
        {{- end }}
      resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
      volumeMounts: [{name: secrets, mountPath: /etc/piccolo}]
  volumes:
    - {{ include "piccolo.clientVolume" (list . "admin.token") }}
