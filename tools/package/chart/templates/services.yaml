{{- $name := include "raftline.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "raftline.labels" . | nindent 4 }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # Brokers must resolve each other's names before any of them can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "raftline.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9192, targetPort: grpc}
    - {name: http, port: 9292, targetPort: http}
    {{- range $api, $port := include "raftline.tablePorts" . | fromYaml }}
    - {name: {{ $api }}, port: {{ $port }}, targetPort: {{ $api }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "raftline.labels" . | nindent 4 }}
    app.kubernetes.io/component: bootstrap
spec:
  selector: {{- include "raftline.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9192, targetPort: grpc}
    - {name: http, port: 9292, targetPort: http}
    {{- range $api, $port := include "raftline.tablePorts" . | fromYaml }}
    - {name: {{ $api }}, port: {{ $port }}, targetPort: {{ $api }}}
    {{- end }}
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $ordinal := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $ordinal }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "raftline.labels" $ | nindent 4 }}
    app.kubernetes.io/component: external
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ replace "{id}" (add1 $ordinal | toString) $value | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A broker that is not ready may still lead partitions, and no other broker can answer for it.
  publishNotReadyAddresses: true
  selector:
    {{- include "raftline.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $ordinal }}
  ports:
    - name: kafka
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
