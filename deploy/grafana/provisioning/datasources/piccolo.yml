# Not needed if Grafana already has a data source for the Prometheus that scrapes Piccolo.
apiVersion: 1
datasources:
  - name: Piccolo Prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    jsonData:
      # Must equal Prometheus' scrape_interval, from which Grafana derives $__rate_interval.
      timeInterval: 15s
