apiVersion: v1
kind: Pod
{{ include "piccolo.metadata" (list . "-test") }}
  annotations: {helm.sh/hook: test}
spec:
  {{- include "piccolo.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: status
      {{- include "piccolo.container" . | nindent 6 }}
      args:
        - status
        - --check
        # Less than Helm's timeout, so that a failure has the status in its log.
        - --wait=240
        - --admin={{ include "piccolo.name" . }}-0.{{ include "piccolo.nodesHost" . }}:7381
        - --admin-token=/etc/piccolo/admin.token
        {{- if include "piccolo.schemeSuffix" . }}
        - --tls-ca=/etc/piccolo/ca.crt
        {{- end }}
      resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
      volumeMounts: [{name: secrets, mountPath: /etc/piccolo}]
  volumes:
    - {{ include "piccolo.secretsVolume" (list . "admin.token" "ca.crt") }}
