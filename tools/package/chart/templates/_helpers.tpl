{{/* At most 42 characters, which leaves room for the suffixes of Services, Jobs and pods. */}}
{{- define "raftline.name" -}}
{{- $ofRelease := contains "raftline" .Release.Name | ternary .Release.Name (printf "%s-raftline" .Release.Name) -}}
{{- .Values.fullnameOverride | default $ofRelease | trunc 42 | trimSuffix "-" -}}
{{- end }}

{{/* The domain of the brokers' host names. */}}
{{- define "raftline.domain" -}}
{{ include "raftline.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "raftline.labels" -}}
app.kubernetes.io/name: raftline
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Selects the brokers, but not the hooks' pods. */}}
{{- define "raftline.selector" -}}
app.kubernetes.io/name: raftline
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: broker
{{- end }}

{{/* The number of brokers in the installed StatefulSet. Empty if there is none, or if Helm has no access to Kubernetes. */}}
{{- define "raftline.installedReplicas" -}}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace (include "raftline.name" .) | dig "spec" "replicas" "" -}}
{{- end }}

{{/* The pod settings that brokers and hooks share. */}}
{{- define "raftline.pod" -}}
# Service links would add variables such as RAFTLINE_PORT, which look like broker options.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key := list "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "raftline.container" -}}
image: "{{ required "set image.repository to the repository to which you pushed Raftline's image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The variables with which the CLI finds the cluster and logs in. */}}
{{- define "raftline.cliEnv" -}}
{{- $brokers := list }}
{{- range until (int .Values.initialReplicas) }}
{{- $brokers = append $brokers (printf "%s-%d.%s:9192" (include "raftline.name" $) . (include "raftline.domain" $)) }}
{{- end -}}
- name: RAFTLINE_BROKERS
  value: {{ join "," $brokers }}
{{- if .Values.tls.secretName }}
- name: RAFTLINE_CA_CERT
  value: /etc/raftline/tls/ca.crt
{{- end }}
{{- if .Values.sasl.enabled }}
- name: RAFTLINE_CLIENT_CERT
  value: /etc/raftline/admin/tls.crt
{{- end }}
{{- end }}

{{/* A host as it is written before a port: an IPv6 address needs brackets. */}}
{{- define "raftline.host" -}}
{{- and (contains ":" .) (not (hasPrefix "[" .)) | ternary (printf "[%s]" .) . -}}
{{- end }}

{{/* Half of the memory limit, or else of the request, in bytes. Without a limit, a broker would see its node's memory. */}}
{{- define "raftline.tableMemory" -}}
{{- $resources := .Values.resources | default dict }}
{{- with ($resources.limits).memory | default ($resources.requests).memory }}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- $bytes := mulf (trimSuffix $unit (toString .)) (get $units $unit) 0.5 | int64 }}
{{- /* A broker refuses to start with less than 1 MiB, which a token request such as 1Mi would give. */}}
{{- ge $bytes 1048576 | ternary $bytes "" }}
{{- end }}
{{- end }}

{{/* The ports of the enabled etcd and Redis listeners. `--reuse-values` from an older chart leaves both values unset. */}}
{{- define "raftline.tablePorts" -}}
{{- if (.Values.etcd).enabled }}
etcd: 2379
{{- end }}
{{- if (.Values.redis).enabled }}
redis: 9492
{{- end }}
{{- end }}

{{/* The options of every broker. They must not depend on `replicas`, or scaling would restart all brokers. */}}
{{- define "raftline.config" -}}
{{- $name := include "raftline.name" . }}
{{- $domain := include "raftline.domain" . }}
{{- $host := printf "%s-{id-1}.%s" $name $domain }}
{{- $scheme := .Values.sasl.enabled | ternary "sasl+tls" (empty .Values.tls.secretName | ternary "plaintext" "tls") }}
{{- $listen := printf "%s://%s" $scheme (include "raftline.host" .Values.listenAddress) }}
{{- /* A node with both address families may report its IPv4 address. The broker then drops the brackets. */}}
{{- $nodeAddress := contains "[" $listen | ternary "[$(HOST_IP)]" "$(HOST_IP)" -}}
cluster: {{ quote $name }}
hostname-pattern: "{{ $name }}-{id-1}"
data-dir: /var/lib/raftline/data
rejoin-after-removal: true
{{- $hasMemory := hasKey .Values.config "memory" }}
{{- range .Values.extraEnv }}
{{- $hasMemory = or $hasMemory (eq .name "RAFTLINE_MEMORY") }}
{{- end }}
{{- /* With the option `memory`, the broker gives the tables a part of it. */}}
{{- with and (not $hasMemory) (include "raftline.tableMemory" .) }}
table-memory: {{ quote . }}
{{- end }}
peer:
  {{- range until (int .Values.initialReplicas) }}
  - "{{ add1 . }}={{ $name }}-{{ . }}.{{ $domain }}:9192"
  {{- end }}
grpc: "{{ $listen }}:9192"
advertise-grpc: "{{ $host }}:9192"
http: "{{ $listen }}:9292"
advertise-http: "{{ $host }}:9292"
{{- range $api, $port := include "raftline.tablePorts" . | fromYaml }}
{{ $api }}: "{{ $listen }}:{{ $port }}"
advertise-{{ $api }}: "{{ $host }}:{{ $port }}"
{{- end }}
kafka:
  - "INTERNAL={{ $listen }}:9092"
  {{- if .Values.external.enabled }}
  - "EXTERNAL={{ $listen }}:9094"
  {{- end }}
advertise-kafka:
  - "INTERNAL={{ $host }}:9092"
  {{- with .Values.external }}
  {{- if and .enabled (eq .type "NodePort") }}
  - "EXTERNAL={{ include "raftline.host" .host | default $nodeAddress }}:{id+{{ sub (int .firstNodePort) 1 }}}"
  {{- else if .enabled }}
  - "EXTERNAL={{ include "raftline.host" .host }}:{{ int .port }}"
  {{- end }}
  {{- end }}
{{- with .Values.bucket }}
{{- range $option, $value := dict "bucket" .url "bucket-endpoint" .endpoint "bucket-region" .region }}
{{- if $value }}
{{ $option }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- if .secretName }}
bucket-credentials: /etc/raftline/bucket/credentials
{{- else if .workloadIdentity }}
bucket-credentials: instance
{{- end }}
{{- if .caSecretName }}
bucket-ca: /etc/raftline/bucket-ca/ca.crt
{{- end }}
{{- end }}
{{- if .Values.rack.podLabel }}
rack-file: /etc/raftline/pod/rack
{{- end }}
{{- if .Values.tls.secretName }}
tls-cert: /etc/raftline/tls/tls.crt
tls-key: /etc/raftline/tls/tls.key
tls-ca: /etc/raftline/tls/ca.crt
peer-tls: required
peer-tls-name: "*.{{ $domain }}"
{{- else }}
http-allowed-hosts:
  - "{{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}"
  - "*.{{ $domain }}"
  {{- if (.Values.ingress).enabled }}
  - {{ quote .Values.ingress.host }}
  {{- end }}
{{- end }}
{{- if .Values.sasl.enabled }}
acls: {{ quote .Values.sasl.acls }}
super-users: {{ join ";" .Values.sasl.superUsers | quote }}
{{- else }}
insecure-listen: true
{{- end }}
{{- end }}

{{/* Rejects the combinations of values that the schema cannot explain. */}}
{{- define "raftline.validate" -}}
{{- $initial := int .Values.initialReplicas }}
{{- if lt (int .Values.replicas) $initial }}
{{- fail (printf "replicas must be at least initialReplicas (%d). For a new cluster with one broker, set both to 1" $initial) }}
{{- end }}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "raftline.name" .) }}
{{- range dig "spec" "volumeClaimTemplates" list $installed }}
{{- $before := dig "metadata" "annotations" "raftline/initial-replicas" $initial . | int }}
{{- if ne $before $initial }}
{{- fail (printf "initialReplicas must stay %d, because other initial brokers could form a second cluster. To scale, change replicas" $before) }}
{{- end }}
{{- end }}
{{- $options := .Files.Lines "files/options.txt" }}
{{- range $key, $_ := .Values.config }}
{{- if not (has $key $options) }}
{{- fail (printf "config.%s is not a broker option of Raftline %s: check its spelling in docs/configuration.md. Set a newer image's options with extraEnv" $key $.Chart.AppVersion) }}
{{- end }}
{{- end }}
{{- with .Values.bucket }}
{{- if regexMatch "^(?i)(s3|az|gs)://" (.url | default "") }}
{{- if eq (empty .secretName) (empty .workloadIdentity) }}
{{- fail "bucket.url needs one source of credentials: set either bucket.secretName or bucket.workloadIdentity" }}
{{- end }}
{{- else if or .endpoint .region .secretName .workloadIdentity .caSecretName }}
{{- fail "the values under bucket need a bucket.url that starts with s3://, az:// or gs://" }}
{{- end }}
{{- end }}
{{- with .Values.sasl }}
{{- if and .enabled (not (and $.Values.tls.secretName .adminSecretName)) }}
{{- fail "sasl.enabled needs tls.secretName and sasl.adminSecretName, because brokers and hooks log in with certificates" }}
{{- end }}
{{- if and (not .enabled) (or .usersSecretName .adminSecretName) }}
{{- fail "a Secret is set under sasl, but no login would be required: set sasl.enabled=true" }}
{{- end }}
{{- end }}
{{- if not (or .Values.sasl.enabled .Values.allowUnauthenticated) }}
{{- fail "without a login, every pod that can reach the brokers could read and delete topics: set sasl.enabled, or allowUnauthenticated" }}
{{- end }}
{{- with .Values.external }}
{{- if and .enabled (not $.Values.sasl.enabled) (not .allowUnauthenticated) }}
{{- fail "external.enabled would let anyone who can reach the Services read and delete topics: set sasl.enabled, or external.allowUnauthenticated" }}
{{- end }}
{{- if and .enabled (eq .type "LoadBalancer") (not (contains "{id" .host)) }}
{{- fail "external.type=LoadBalancer needs a different host for each broker: set external.host to a name such as kafka-{id}.example.com" }}
{{- end }}
{{- end }}
{{- if and (.Values.ingress).enabled (not .Values.sasl.enabled) (not .Values.ingress.allowUnauthenticated) }}
{{- fail "ingress.enabled would let anyone who can reach the Ingress read and delete topics: set sasl.enabled, or ingress.allowUnauthenticated" }}
{{- end }}
{{- if and .Values.monitoring.serviceMonitor .Values.sasl.enabled (not .Values.monitoring.basicAuthSecretName) }}
{{- fail "with sasl.enabled, Prometheus must log in: set monitoring.basicAuthSecretName" }}
{{- end }}
{{- end }}
