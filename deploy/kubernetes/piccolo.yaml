# Three nodes, for clients at piccolo:7379. It needs an image and a secret: docs/start/installing.md.
apiVersion: v1
kind: Service
metadata: {name: piccolo}
spec:
  selector: {app: piccolo}
  ports: [{name: client, port: 7379}, {name: cluster, port: 7382}]
---
apiVersion: v1
kind: Service
metadata: {name: piccolo-nodes}
spec:
  selector: {app: piccolo}
  clusterIP: None
  # A node becomes ready only after it has found its peers by these DNS names.
  publishNotReadyAddresses: true
  ports: [{name: admin, port: 7381}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: piccolo}
spec:
  selector: {matchLabels: {app: piccolo}}
  maxUnavailable: 1
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: piccolo}
spec:
  selector: {matchLabels: {app: piccolo}}
  serviceName: piccolo-nodes
  replicas: 3
  # The pods start together, since no node becomes ready alone.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate deletes a pod while one with a lower number is down, which costs
  # the quorum. The script rolling-restart beside this file waits for a healthy cluster instead.
  updateStrategy: {type: OnDelete}
  template:
    metadata: {labels: {app: piccolo}}
    spec:
      # Service link variables, such as PICCOLO_PORT, would look like misspelled settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Longer than --drain.
      terminationGracePeriodSeconds: 45
      securityContext: {runAsNonRoot: true, fsGroup: 7379, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
        - labelSelector: {matchLabels: {app: piccolo}}
          topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: piccolo
          image: piccolo:0.8.0-dev
          args:
            - serve
            - --join=piccolo-0.piccolo-nodes:7380,piccolo-1.piccolo-nodes:7380,piccolo-2.piccolo-nodes:7380
            - --expect=3
            - --data-dir=/var/lib/piccolo/data
            - --cluster-key=/etc/piccolo/cluster.key
            - --admin-open-probes
            - --shards=1
            - --max-memory=1g
          env:
            - name: PICCOLO_HOST
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: PICCOLO_REQUIREPASS
              valueFrom: {secretKeyRef: {name: piccolo, key: password}}
            # Optional. Nodes with different names refuse each other.
            - {name: PICCOLO_CLUSTER_NAME, value: ""}
          # Small enough for a trial on two cores. Under load, request one core for each shard.
          resources: {requests: {cpu: 250m, memory: 2Gi}}
          # The pod is ready once this node has its replicas again, however long that takes.
          startupProbe:
            httpGet: {path: /readyz, port: 7381}
            periodSeconds: 2
            failureThreshold: 1000000
          # Not /readyz: while a node joins or leaves, all nodes may return 503 yet serve every key.
          readinessProbe:
            httpGet: {path: /servez, port: 7381}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe: {httpGet: {path: /livez, port: 7381}, timeoutSeconds: 10}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/piccolo}
            - {name: secret, mountPath: /etc/piccolo}
      volumes:
        - {name: secret, secret: {secretName: piccolo, defaultMode: 0440}}
  # Immutable: docs/start/installing.md says how to enlarge the volumes.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
