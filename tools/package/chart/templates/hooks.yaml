{{- /*
The Job "drain" removes brokers before their pods are deleted. The Job "fill" waits for the brokers, moves replicas to new
ones, imports the users, and applies the topic files.

An upgrade that is known not to shrink the cluster skips "drain", so that it can repair a cluster that is down. A rollback
always runs it, because Helm replays the hooks that were rendered for the old revision.
*/ -}}
{{- $replicas := int .Values.replicas }}
{{- $installed := include "raftline.installedReplicas" . }}
{{- $mayShrink := or (empty $installed) (gt (int $installed) $replicas) }}
{{- $events := dict "drain" ($mayShrink | ternary "pre-upgrade,pre-rollback" "pre-rollback") "fill" "post-install,post-upgrade,post-rollback" }}
{{- range $job, $event := $events }}
{{- $scale := list "raftline" "cluster" "scale" (toString $replicas) "--timeout" (int $.Values.hooks.waitSeconds | toString) }}
{{- $importsUsers := and (eq $job "fill") $.Values.sasl.usersSecretName }}
{{- $secrets := dict "tls" $.Values.tls.secretName "admin" $.Values.sasl.adminSecretName "users" ($importsUsers | default "") }}
{{- $mounts := list }}
{{- $volumes := list }}
{{- range $volume, $secret := $secrets }}
{{- if $secret }}
{{- $source := dict "secretName" $secret }}
{{- if eq $volume "tls" }}
{{- /* Hooks need the CA, but not the brokers' key. */}}
{{- $source = set $source "items" (list (dict "key" "ca.crt" "path" "ca.crt")) }}
{{- end }}
{{- $volumes = append $volumes (dict "name" $volume "secret" $source) }}
{{- $mounts = append $mounts (dict "name" $volume "mountPath" (printf "/etc/raftline/%s" $volume) "readOnly" true) }}
{{- end }}
{{- end }}
{{- /* The containers run in this order. `--reuse-values` from an older chart leaves `apply` unset. */}}
{{- $steps := list (dict "name" "scale" "command" (eq $job "drain" | ternary (append $scale "--remove-only") $scale)) }}
{{- if $importsUsers }}
{{- $steps = append $steps (dict "name" "users" "command" (list "raftline" "user" "import" "/etc/raftline/users" "--timeout" "60")) }}
{{- end }}
{{- if and (eq $job "fill") ($.Values.apply).configMapName }}
{{- $apply := list "raftline" "apply" "-f" "/etc/raftline/apply" "--timeout" "60" }}
{{- if $.Values.apply.removeAcls }}
{{- $apply = append $apply "--remove-acls" }}
{{- end }}
{{- if $.Values.apply.allowRecordDeletion }}
{{- $apply = append $apply "--allow-record-deletion" }}
{{- end }}
{{- $steps = append $steps (dict "name" "apply" "command" $apply) }}
{{- $volumes = append $volumes (dict "name" "apply" "configMap" (dict "name" $.Values.apply.configMapName)) }}
{{- $mounts = append $mounts (dict "name" "apply" "mountPath" "/etc/raftline/apply" "readOnly" true) }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "raftline.name" $ }}-{{ $job }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "raftline.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $event }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # "fill" may run during a rolling restart, which can interrupt it.
  backoffLimit: {{ eq $job "fill" | ternary 5 1 }}
  template:
    metadata:
      labels:
        {{- $own := dict "app.kubernetes.io/component" "hook" }}
        {{- merge $own (include "raftline.selector" $ | fromYaml) $.Values.podLabels | toYaml | nindent 8 }}
    spec:
      {{- include "raftline.pod" $ | nindent 6 }}
      restartPolicy: Never
      {{- range $index, $step := $steps }}
      {{- if eq (add1 $index | int) (len $steps) }}
      containers:
      {{- else if eq $index 0 }}
      initContainers:
      {{- end }}
        - name: {{ $step.name }}
          {{- include "raftline.container" $ | nindent 10 }}
          command: {{ toJson $step.command }}
          env: {{- include "raftline.cliEnv" $ | nindent 12 }}
          resources: {{ toJson $.Values.hooks.resources }}
          volumeMounts: {{ toJson $mounts }}
      {{- end }}
      volumes: {{ toJson $volumes }}
{{- end }}
