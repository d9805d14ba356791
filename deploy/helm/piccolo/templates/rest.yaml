{{- if .Values.rest.enabled }}
{{- $selector := include "piccolo.selector" (list . "rest") }}
{{- $scheme := print "http" (include "piccolo.schemeSuffix" .) -}}
{{ include "piccolo.service" (list . "-rest" (.Values.rest.service | default dict)) }}
  selector: {{ $selector }}
  ports: [{name: rest, port: 8080}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "piccolo.metadata" (list . "-rest") }}
spec:
  selector: {matchLabels: {{ $selector }}}
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: apps/v1
kind: Deployment
{{ include "piccolo.metadata" (list . "-rest") }}
spec:
  selector: {matchLabels: {{ $selector }}}
  replicas: {{ .Values.rest.replicas }}
  template:
    {{- $annotations := include "piccolo.rotationAnnotation" . | fromYaml }}
    {{- include "piccolo.podMetadata" (list . "rest" $annotations) | nindent 4 }}
    spec:
      {{- include "piccolo.pod" . | nindent 6 }}
      {{- include "piccolo.spread" (list . "rest") | nindent 6 }}
      automountServiceAccountToken: false
      # Longer than the sleep and --drain.
      terminationGracePeriodSeconds: 45
      containers:
        - name: cerializer
          {{- include "piccolo.container" . | nindent 10 }}
          command:
            - cerializer
            - --listen={{ include "piccolo.anyAddress" . }}:8080
            - --nodes={{ include "piccolo.url" . }}
            {{- if include "piccolo.hasUsers" . }}
            - --users=allow
            {{- end }}
            {{- with .Values.rest.corsOrigins }}
            - {{ print "--cors-origins=" (join "," .) | quote }}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - --tls-cert=/etc/piccolo/tls.crt
            - --tls-key=/etc/piccolo/tls.key
            - --tls-ca=/etc/piccolo/ca.crt
            - --tls-mode={{ .Values.tls.mode }}
            {{- end }}
          env:
            - name: CERIALIZER_NODE_PASSWORD
              {{ include "piccolo.fromSecret" (list . "password") }}
            - name: CERIALIZER_TOKEN
              {{ include "piccolo.fromSecret" (list . "rest.token") }}
            - name: CERIALIZER_TOKEN_ALTERNATE
              {{ include "piccolo.fromSecret" (list . "rest.token.alternate") }}
            {{- with .Values.clusterName }}
            - {name: CERIALIZER_CLUSTER_NAME, value: {{ quote . }}}
            {{- end }}
            {{- if .Values.localReads }}
            - {name: CERIALIZER_LOCAL_READS, value: "yes"}
            {{- end }}
          ports: [{name: rest, containerPort: 8080}]
          resources: {{ toJson .Values.rest.resources }}
          readinessProbe:
            httpGet: {path: /readyz, port: rest, scheme: {{ upper $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /livez, port: rest, scheme: {{ upper $scheme }}}
            timeoutSeconds: 10
          # Connections keep arriving until every worker has removed the pod from the Service.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          volumeMounts: [{name: secrets, mountPath: /etc/piccolo}]
      volumes:
        - {{ include "piccolo.secretsVolume" (list . "tls.crt" "tls.key" "ca.crt") }}
{{- end }}
