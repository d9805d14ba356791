# Adds TLS and an admin token to piccolo.yaml: docs/start/installing.md.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: piccolo}
spec:
  template:
    spec:
      containers:
        - name: piccolo
          # `piccolo status` in a pod reads these variables too.
          env:
            - {name: PICCOLO_TLS_CERT, value: /etc/piccolo-tls/tls.crt}
            - {name: PICCOLO_TLS_KEY, value: /etc/piccolo-tls/tls.key}
            - {name: PICCOLO_TLS_CA, value: /etc/piccolo-tls/ca.crt}
            - {name: PICCOLO_ADMIN_TOKEN, value: /etc/piccolo/admin.token}
          startupProbe: {httpGet: {scheme: HTTPS}}
          readinessProbe: {httpGet: {scheme: HTTPS}}
          livenessProbe: {httpGet: {scheme: HTTPS}}
          # No subPath, which would not show a renewed certificate.
          volumeMounts:
            - {name: tls, mountPath: /etc/piccolo-tls}
      volumes:
        - {name: tls, secret: {secretName: piccolo-tls, defaultMode: 0440}}
