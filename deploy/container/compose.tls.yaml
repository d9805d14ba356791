# Adds TLS, a cluster key and an admin token to compose.yaml: docs/start/installing.md.
x-node: &node
  # `piccolo status`, and so the health check, reads these variables too.
  environment:
    PICCOLO_TLS_CERT: /etc/piccolo/tls.crt
    PICCOLO_TLS_KEY: /etc/piccolo/tls.key
    PICCOLO_TLS_CA: /etc/piccolo/ca.crt
    PICCOLO_CLUSTER_KEY: /etc/piccolo/cluster.key
    PICCOLO_ADMIN_TOKEN: /etc/piccolo/admin.token
  # The whole directory, because a mounted file would not show its replacement.
  volumes:
    - type: bind
      source: ${SECRETS_DIR:?name the directory with the certificate and the keys}
      target: /etc/piccolo
      read_only: true

services:
  db1: *node
  db2: *node
  db3: *node
