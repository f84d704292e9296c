{{- $name := include "raftline.name" . }}
{{- /* Each release has its own job label, because the alerts aggregate by job. */}}
{{- $job := printf "%s/%s" .Release.Namespace $name }}
{{- $labels := merge dict .Values.monitoring.labels (include "raftline.labels" . | fromYaml) }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: raftline
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        # Prometheus connects to pod addresses. The certificate's wildcard covers this name.
        serverName: {{ $name }}-0.{{ include "raftline.domain" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
      {{- with .Values.monitoring.basicAuthSecretName }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yml" | replace `job=\"raftline\"` (printf `job=\"%s\"` $job) | replace `job: "raftline"` (printf `job: "%s"` $job) | nindent 2 }}
{{- end }}
