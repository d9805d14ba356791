# Three nodes on one machine, for clients at ports 7379, 7389 and 7399: docs/start/installing.md.
name: piccolo

x-node: &node
  build:
    context: ../..
    dockerfile: deploy/container/Containerfile
  environment:
    PICCOLO_JOIN: db1:7380,db2:7380,db3:7380
    PICCOLO_EXPECT: "3"
    PICCOLO_DATA_DIR: /var/lib/piccolo
    PICCOLO_REQUIREPASS: ${PICCOLO_REQUIREPASS:?choose a password for clients}
    # Optional. For a cluster key, add compose.key.yaml.
    PICCOLO_CLUSTER_NAME: ${PICCOLO_CLUSTER_NAME:-}
    # The three nodes share the machine's cores.
    PICCOLO_SHARDS: "1"
    PICCOLO_PIN: "off"
  healthcheck:
    test: [CMD, piccolo, status, --serving]
    interval: 5s
    start_period: 2m
  # A node that exits with 0 was told to leave or shut down, and must not be restarted.
  restart: on-failure
  # Longer than --drain.
  stop_grace_period: 45s

services:
  db1:
    <<: *node
    command: [serve, --host=db1]
    ports: ["127.0.0.1:7379:7379"]
    volumes: ["db1:/var/lib/piccolo"]
  db2:
    <<: *node
    command: [serve, --host=db2]
    ports: ["127.0.0.1:7389:7379"]
    volumes: ["db2:/var/lib/piccolo"]
  db3:
    <<: *node
    command: [serve, --host=db3]
    ports: ["127.0.0.1:7399:7379"]
    volumes: ["db3:/var/lib/piccolo"]

volumes:
  db1:
  db2:
  db3:
