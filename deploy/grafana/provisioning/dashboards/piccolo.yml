# Loads the files of deploy/grafana/dashboards, once they are copied to `path`.
apiVersion: 1
providers:
  - name: piccolo
    folder: Piccolo
    type: file
    options:
      path: /etc/grafana/dashboards/piccolo
