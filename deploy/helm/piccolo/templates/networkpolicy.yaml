{{- if .Values.networkPolicy.enabled }}
{{- $release := include "piccolo.labels" . | fromYaml | toJson -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "piccolo.metadata" (list . "") }}
spec:
  podSelector: {matchLabels: {{ $release }}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {{ include "piccolo.selector" (list . "node") }}}}]
      ports: [{port: 7380}, {port: 7380, protocol: UDP}]
    - from: [{podSelector: {matchLabels: {{ $release }}}}]
      ports: [{port: 7379}, {port: 7381}, {port: 7382}]
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports:
        {{- range list 7379 7382 8080 (get $.Values.settings "sentinel-port") | compact }}
        - {port: {{ . }}}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - from: {{ toJson . }}
      ports: [{port: 7381}, {port: 8080}]
    {{- end }}
{{- end }}
