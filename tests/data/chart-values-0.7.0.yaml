image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []
replicas: 3
cache: false
clusterName: ""
compatibleWith: ""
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
rotation: {}
tls:
  enabled: false
  existingSecret: ""
  mode: require
  authorities: ""
  clientCertificates: ignore
service:
  type: ""
  annotations: {}
  loadBalancerSourceRanges: []
terminationGracePeriodSeconds: 86400
zones:
  enabled: false
  label: topology.kubernetes.io/zone
localReads: false
rest:
  enabled: true
  replicas: 2
  corsOrigins: []
  service: {}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
backup:
  existingSecret: ""
  serviceAccount: {create: false, name: "", annotations: {}}
  env: []
  volumes: []
  volumeMounts: []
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
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  fsGroup: 7379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
affinity: {}
fullnameOverride: ""
nameSuffix: ""
clusterDomain: cluster.local
ipv6: false
