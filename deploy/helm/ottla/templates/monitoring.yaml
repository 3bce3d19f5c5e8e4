{{- $values := .Values.monitoring }}
{{- if $values.prometheusOperator }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: ottla
  labels: {{- toYaml $values.labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [broker, coordinator]}
  podMetricsEndpoints:
    - port: http
      interval: 15s
      authorization:
        credentials: {name: ottla-metrics, key: token}
      relabelings:
        # The alerts and the dashboards expect the jobs ottla-broker and ottla-coordinator.
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          targetLabel: job
          replacement: ottla-$1
        # A pod keeps its name over restarts, but not its address.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ottla
  labels: {{- toYaml $values.labels | nindent 4 }}
spec: {{- .Files.Get "files/monitoring/alerts.yml" | nindent 2 }}
{{- end }}
{{- if $values.dashboards }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-dashboards
  labels:
    grafana_dashboard: "1"
data:
  {{- range $path, $_ := .Files.Glob "files/monitoring/dashboards/*.json" }}
  ottla-{{ base $path }}: | {{- $.Files.Get $path | nindent 4 }}
  {{- end }}
{{- end }}
