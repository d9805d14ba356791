apiVersion: v1
kind: Pod
{{ include "piccolo.metadata" (list . "-test") }}
  annotations: {helm.sh/hook: test}
spec:
  {{- include "piccolo.pod" . | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    # It waits less long than Helm, so that a failure has the status in its log.
    {{- include "piccolo.statusContainer" (list . "--check" "--wait=240") | nindent 4 }}
  volumes:
    - {{ include "piccolo.secretsVolume" (list . "admin.token" "ca.crt") }}
