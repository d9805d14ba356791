# Makes compose.yaml advertise its published ports, for Sentinel clients and native clients on the
# host: docs/start/installing.md.
services:
  db1:
    environment: {PICCOLO_ADVERTISE_CLIENT: "127.0.0.1:7379"}
  db2:
    environment: {PICCOLO_ADVERTISE_CLIENT: "127.0.0.1:7389"}
  db3:
    environment: {PICCOLO_ADVERTISE_CLIENT: "127.0.0.1:7399"}
