# Adds a cluster key to compose.yaml, without TLS: docs/start/installing.md.
x-node: &node
  environment:
    PICCOLO_CLUSTER_KEY: /etc/piccolo/cluster.key
  # The whole directory, because a mounted file would not show its replacement.
  volumes:
    - type: bind
      source: ${SECRETS_DIR:?name the directory with the file cluster.key}
      target: /etc/piccolo
      read_only: true

services:
  db1: *node
  db2: *node
  db3: *node
