{{- include "raftline.validate" . -}}
{{- $name := include "raftline.name" . -}}
{{- $scheme := empty .Values.tls.secretName | ternary "HTTP" "HTTPS" -}}
{{- $bucket := .Values.bucket | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "raftline.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No broker is ready until a majority runs, so the pods must not wait for each other. Updates still go one at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "raftline.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "raftline.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "raftline.pod" . | nindent 6 }}
      # On SIGTERM a broker transfers its leaderships, so it needs no preStop hook.
      terminationGracePeriodSeconds: 60
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if or .Values.nodeAffinity (ne .Values.podAntiAffinity "none") }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "raftline.selector" . | fromYaml)) }}
        {{- if eq .Values.podAntiAffinity "required" }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
        {{- else if eq .Values.podAntiAffinity "preferred" }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
        {{- end }}
      {{- end }}
      containers:
        - name: broker
          {{- include "raftline.container" . | nindent 10 }}
          command: [raftline, broker]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- include "raftline.cliEnv" . | nindent 12 }}
            {{- $options := mergeOverwrite (include "raftline.config" . | fromYaml) .Values.config }}
            {{- /* These come first, so that an option can refer to them as $(NAME). */}}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- if hasPrefix "RAFTLINE_" .name }}
            {{- $_ := unset $options (trimPrefix "RAFTLINE_" .name | lower | replace "_" "-") }}
            {{- end }}
            {{- end }}
            {{- range $key, $value := $options }}
            - name: RAFTLINE_{{ upper $key | replace "-" "_" }}
              {{- if kindIs "slice" $value }}
              value: {{ join (eq $key "super-users" | ternary ";" ",") $value | quote }}
              {{- else if kindIs "float64" $value }}
              {{- /* Helm reads numbers as floats, and would print a large one with an exponent. */}}
              value: {{ int64 $value | quote }}
              {{- else }}
              value: {{ quote $value }}
              {{- end }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: grpc, containerPort: 9192}
            - {name: http, containerPort: 9292}
            {{- range $api, $port := include "raftline.tablePorts" . | fromYaml }}
            - {name: {{ $api }}, containerPort: {{ $port }}}
            {{- end }}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9094}
            {{- end }}
          # The listeners open after crash recovery, and on a new broker after it has reached the cluster. Allow 30 minutes.
          startupProbe:
            httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          # This check fails after a stall of 2 s, which a slow disk can cause. Restart only after a minute.
          livenessProbe:
            httpGet: {path: /health/live, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 7
          readinessProbe:
            httpGet: {path: /health/ready, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftline}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/raftline/tls, readOnly: true}
            {{- end }}
            {{- if .Values.sasl.enabled }}
            - {name: admin, mountPath: /etc/raftline/admin, readOnly: true}
            {{- end }}
            {{- if .Values.rack.podLabel }}
            - {name: pod, mountPath: /etc/raftline/pod, readOnly: true}
            {{- end }}
            {{- if $bucket.secretName }}
            - {name: bucket, mountPath: /etc/raftline/bucket, readOnly: true}
            {{- end }}
            {{- if $bucket.caSecretName }}
            - {name: bucket-ca, mountPath: /etc/raftline/bucket-ca, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      {{- if or .Values.tls.secretName .Values.rack.podLabel $bucket.secretName $bucket.caSecretName .Values.extraVolumes }}
      volumes:
        {{- with .Values.tls.secretName }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.sasl.adminSecretName }}
        - {name: admin, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.rack.podLabel }}
        - name: pod
          downwardAPI:
            items:
              - {path: rack, fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}}
        {{- end }}
        {{- with $bucket.secretName }}
        - {name: bucket, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with $bucket.caSecretName }}
        - {name: bucket-ca, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          # Kubernetes rejects changes to this template, which protects the value even where Helm cannot look it up.
          raftline/initial-replicas: {{ int .Values.initialReplicas | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
