{{- $name := include "piccolo.name" . }}
{{- $nodes := include "piccolo.nodesHost" . }}
{{- $selector := include "piccolo.selector" (list . "node") }}
{{- $scheme := print "http" (include "piccolo.schemeSuffix" .) -}}
{{ include "piccolo.service" (list . "" (.Values.service | default dict)) }}
  selector: {{ $selector }}
  ports:
    - {name: client, port: 7379}
    {{- if not (include "piccolo.isExposed" .) }}
    - {name: admin, port: 7381}
    {{- end }}
    - {name: cluster, port: 7382}
    {{- with get .Values.settings "sentinel-port" }}
    - {name: sentinel, port: {{ . }}}
    {{- end }}
---
apiVersion: v1
kind: Service
{{ include "piccolo.metadata" (list . "-nodes") }}
spec:
  selector: {{ $selector }}
  clusterIP: None
  # A node becomes ready only after it has found its peers by these DNS names.
  publishNotReadyAddresses: true
  # A service mesh routes only the listed ports between pods.
  ports:
    - {name: metrics, port: 7381}
    - {name: client, port: 7379, appProtocol: tcp}
    - {name: peer, port: 7380, appProtocol: tcp}
    - {name: cluster, port: 7382, appProtocol: tcp}
    {{- with get .Values.settings "sentinel-port" }}
    - {name: sentinel, port: {{ . }}, appProtocol: tcp}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "piccolo.metadata" (list . "") }}
spec:
  selector: {matchLabels: {{ $selector }}}
  maxUnavailable: 1
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "piccolo.metadata" (list . "") }}
  annotations:
    piccolo/tls-mode: {{ include "piccolo.tlsMode" . | quote }}
    {{ include "piccolo.rotationAnnotation" . }}
spec:
  selector: {matchLabels: {{ $selector }}}
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # The pods start together, since no node becomes ready alone.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  # Nothing in the template depends on `replicas`, so scaling restarts no pod.
  template:
    {{- $annotations := include "piccolo.rotationAnnotation" . | fromYaml }}
    {{- /* With a restart, the users are in force when `helm upgrade --wait` returns. */}}
    {{- $_ := set $annotations "piccolo/users" (toJson .Values.users | sha256sum) }}
    {{- include "piccolo.podMetadata" (list . "node" $annotations) | nindent 4 }}
    spec:
      {{- include "piccolo.pod" . | nindent 6 }}
      {{- include "piccolo.spread" (list . "node") | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      serviceAccountName: {{ quote $name }}
      # A node exits as soon as no slot needs it, which is normally within seconds.
      {{- $grace := .Values.terminationGracePeriodSeconds | default 86400 }}
      terminationGracePeriodSeconds: {{ int $grace }}
      containers:
        - name: piccolo
          {{- include "piccolo.container" . | nindent 10 }}
          args:
            - serve
            - --stateful-set={{ $name }}
            - --host=$(PICCOLO_NAME)
            - --join={{ range until 3 }}{{ $name }}-{{ . }}.{{ $nodes }}:7380,{{ end }}
              {{- $nodes }}:7380
            - --expect=3
            - --cluster-key=/etc/piccolo/cluster.key
            - --admin={{ include "piccolo.anyAddress" . }}:7381
            - --admin-open-probes
            {{- if .Values.cache }}
            - --cache
            {{- end }}
            {{- $keepsKeys := and .Values.persistence.enabled (not .Values.cache) }}
            - --{{ if $keepsKeys }}data{{ else }}members{{ end }}-dir=/var/lib/piccolo/data
            {{- if include "piccolo.hasZones" . }}
            - --zone-label={{ .Values.zones.label }}
            {{- end }}
            - --aclfile=/etc/piccolo/users.acl
            {{- with include "piccolo.authClients" . }}
            - --tls-auth-clients={{ . }}
            {{- end }}
            {{- if .Values.tls.enabled }}
            - --tls-cert=/etc/piccolo/tls.crt
            - --tls-key=/etc/piccolo/tls.key
            - --tls-mode={{ .Values.tls.mode }}
            - --tls-peer-name={{ include "piccolo.host" . }}
            - --advertise-client=$(PICCOLO_NAME).{{ $nodes }}:7379
            - --advertise-cluster-client=$(PICCOLO_NAME).{{ $nodes }}:7382
            {{- end }}
            {{- /* toJson prints a large number without an exponent. */}}
            {{- range $flag, $value := .Values.settings }}
            {{- $text := ternary $value (toJson $value) (kindIs "string" $value) }}
            - {{ printf "--%s=%s" $flag $text | quote }}
            {{- end }}
          # `piccolo status` in the pod reads these variables too. An older image ignores a variable
          # that it does not know, but would refuse the flag.
          env:
            - name: PICCOLO_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: PICCOLO_REQUIREPASS
              {{ include "piccolo.fromSecret" (list . "password") }}
            - name: PICCOLO_REQUIREPASS_ALTERNATE
              {{ include "piccolo.fromSecret" (list . "password.alternate") }}
            - name: PICCOLO_WORKER
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- with .Values.clusterName }}
            - {name: PICCOLO_CLUSTER_NAME, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.compatibleWith }}
            - {name: PICCOLO_COMPATIBLE_WITH, value: {{ quote . }}}
            {{- end }}
            {{- if .Values.localReads }}
            - {name: PICCOLO_LOCAL_READS, value: "yes"}
            {{- end }}
            - {name: PICCOLO_ACLFILE_WATCH, value: "true"}
            - {name: PICCOLO_ADMIN, value: "$(PICCOLO_NAME).{{ $nodes }}:7381"}
            - {name: PICCOLO_ADMIN_TOKEN, value: /etc/piccolo/admin.token}
            {{- if .Values.tls.enabled }}
            {{- include "piccolo.tlsVariables" . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 7379}
            - {name: admin, containerPort: 7381}
            - {name: cluster, containerPort: 7382}
          resources: {{ toJson .Values.resources }}
          readinessProbe:
            httpGet: {path: /servez, port: admin, scheme: {{ upper $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: admin, scheme: {{ upper $scheme }}}
            initialDelaySeconds: 20
            timeoutSeconds: 10
            terminationGracePeriodSeconds: 45
          volumeMounts:
            - {name: secrets, mountPath: /etc/piccolo}
            - {name: data, mountPath: /var/lib/piccolo}
      volumes:
        - {{ include "piccolo.secretsVolume"
            (list . "cluster.key" "admin.token" "users.acl" "tls.crt" "tls.key" "ca.crt") }}
        {{- if not .Values.persistence.enabled }}
        {{- /* In memory, because a volume on the machine's disk stops the cluster autoscaler. */}}
        - {name: data, emptyDir: {medium: Memory}}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
