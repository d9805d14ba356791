# The guide is docs/operations/kubernetes.md.

# Required: an image built from deploy/container/Containerfile, as REGISTRY/piccolo:TAG.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes. The number of copies of each key is settings.replicas.
replicas: 3

# Fixed at installation. Keeps one copy of each key, evicts, and continues without the keys of a
# failed pod. The volumes hold only members, users and settings: docs/operations/cache.md.
cache: false

# Nodes and gateways with different names refuse each other. To change it, first upgrade without a
# name: docs/operations/security.md.
clusterName: ""

# The earlier release, 0.7.0, to which the nodes can return: docs/operations/upgrading.md.
compatibleWith: ""

# Flags of `piccolo serve`, without the dashes: docs/reference/configuration.md.
settings:
  shards: 1

# Under load, request one core for each shard. A node derives --max-memory from the limit.
resources:
  requests: {cpu: 250m}
  limits: {memory: 2Gi}

# Fixed at installation. Without persistence, the keys are lost when all pods stop, and a pod keeps
# its members, users and settings in an emptyDir.
persistence:
  enabled: true
  size: 10Gi
  # Empty for the default class.
  storageClass: ""

# A Secret with password, cluster.key, admin.token and rest.token, in place of a generated one.
existingSecret: ""

# ACL rules by user, as in `shop: "~shop:* +@all -@dangerous"`. Passwords are generated.
users: {}
# A Secret with the ACL file users.acl, in place of `users`. The file must have no line for
# `default`, as which the gateway and the backups log in.
existingUsersSecret: ""

# Replaces credentials in three upgrades, as in `password: prepare`, then `switch`, then `finish`.
# The keys are password, restToken, adminToken, clusterKey, users and certificate.
rotation: {}

tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt, in place of a generated one that lasts ten years.
  existingSecret: ""
  # A running cluster gets TLS in three upgrades: allow, prefer, require.
  mode: require
  # The PEM certificates of all trusted authorities, in place of ca.crt. A generated one is added.
  authorities: ""
  # Whether the nodes' clients need a certificate: ignore, optional or require.
  clientCertificates: ignore

# The Service for Redis clients.
service:
  # Empty for ClusterIP. NodePort and LoadBalancer omit the admin port.
  type: ""
  annotations: {}
  loadBalancerSourceRanges: []

# How long a node may wait until it can stop safely, including the handover of its slots.
terminationGracePeriodSeconds: 86400

# Spreads the pods, and the copies of each key, by this label of the workers.
zones:
  enabled: false
  label: topology.kubernetes.io/zone

# Serves reads in the client's zone, but a failed node then delays writes for about a second:
# docs/operations/local-reads.md. Implies zones.enabled, and needs Kubernetes 1.31.
localReads: false

rest:
  enabled: true
  replicas: 2
  corsOrigins: []
  # The same fields as in `service`.
  service: {}
  resources:
    requests: {cpu: 50m, memory: 128Mi}

backup:
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and any other AWS_ variables. It is also
  # mounted at /etc/piccolo-s3, for AWS_CA_BUNDLE. Without a location, it only allows restores.
  existingSecret: ""
  # For web identity, in place of keys. The name of a created account defaults to RELEASE-backup.
  serviceAccount: {create: false, name: "", annotations: {}}
  # Added to the backup pods, as in `env: [{name: AWS_REGION, value: us-east-1}]`.
  env: []
  volumes: []
  volumeMounts: []
  # s3://BUCKET/PREFIX/, which no other release may write to.
  location: ""
  # In UTC.
  schedule: "0 3 * * *"
  # Records every change, with a full backup every six hours, in place of the schedule.
  follow: false
  # The number of full backups to keep.
  keep: 14
  resources:
    requests: {cpu: 50m, memory: 256Mi}

monitoring:
  # These two need the Prometheus Operator.
  serviceMonitor: false
  # Rules and dashboards cover all releases, so enable them in only one.
  rules: false
  # A ConfigMap for Grafana's sidecar.
  dashboards: false
  # The labels by which Prometheus and Grafana select these objects.
  labels: {}

# Admits only the release's own pods and these lists of NetworkPolicy peers.
networkPolicy:
  enabled: false
  # For the client ports and REST. The default is every pod of the namespace.
  clients: [{podSelector: {}}]
  # For the ports with metrics: the admin port and REST.
  monitoring: []

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  fsGroup: 7379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# For the nodes' pods.
affinity: {}

# The prefix of all names, in place of the release's name.
fullnameOverride: ""
# Makes that prefix RELEASE-SUFFIX, for a subchart. Changing the prefix abandons the volumes.
nameSuffix: ""
clusterDomain: cluster.local
# For pods that have only IPv6 addresses.
ipv6: false
