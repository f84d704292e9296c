{{- if .Values.podDisruptionBudget -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "raftline.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raftline.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "raftline.selector" . | nindent 6 }}
{{- end }}
