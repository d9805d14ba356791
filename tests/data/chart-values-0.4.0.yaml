image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []
replicas: 3
settings:
  shards: 1
resources:
  requests: {cpu: 250m}
  limits: {memory: 2Gi}
persistence:
  enabled: true
  size: 10Gi
  storageClass: ""
existingSecret: ""
users: {}
existingUsersSecret: ""
tls:
  enabled: false
  existingSecret: ""
  mode: require
zones:
  enabled: false
  label: topology.kubernetes.io/zone
rest:
  enabled: true
  replicas: 2
  corsOrigins: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
backup:
  existingSecret: ""
  location: ""
  schedule: "0 3 * * *"
  follow: false
  keep: 14
  resources:
    requests: {cpu: 50m, memory: 256Mi}
monitoring:
  serviceMonitor: false
  rules: false
  dashboards: false
  labels: {}
networkPolicy:
  enabled: false
  clients: [{podSelector: {}}]
  monitoring: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  fsGroup: 7379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
affinity: {}
fullnameOverride: ""
clusterDomain: cluster.local
