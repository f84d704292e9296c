# docs/kubernetes.md explains these values.

image:
  # Required. The repository to which you pushed the image.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of brokers. Change it with `helm upgrade`, because `kubectl scale` does not drain brokers.
replicas: 3
# The number of brokers that form the cluster, and the minimum for `replicas`. It cannot be changed after the installation.
initialReplicas: 3

# Default: the release name, followed by "-raftline" unless it contains that word.
fullnameOverride: ""
clusterDomain: cluster.local
# The address that the listeners bind to. Use "[::]" for IPv6.
listenAddress: 0.0.0.0

# Broker options from docs/configuration.md. They override the options that the chart sets.
config:
  # Raise this together with the CPU request. Without it, a broker starts one shard per core of its Kubernetes node.
  shards: 1

# More variables for the brokers, in the format of a container's `env` and `envFrom`. `extraEnv` overrides `config`.
extraEnv: []
extraEnvFrom: []

# Listeners for etcd clients (port 2379) and Redis clients (port 9492), with the same TLS and SASL as the others.
etcd:
  enabled: false
redis:
  enabled: false

storage:
  size: 20Gi
  # Default: the cluster's default storage class.
  className: ""

# The object store for tiered topics and backups. Set the backup options under `config`.
bucket:
  # s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, or a directory on a shared volume from extraVolumes.
  url: ""
  endpoint: ""
  region: ""
  # A Secret whose key `credentials` holds a file of static keys.
  secretName: ""
  # Uses the cloud identity of serviceAccountName, or of the node, instead of a Secret.
  workloadIdentity: false
  # A Secret with the ca.crt of a private CA.
  caSecretName: ""

rack:
  # A pod label that holds the broker's rack, such as topology.kubernetes.io/zone.
  podLabel: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It enables TLS on every listener and between the brokers.
  secretName: ""

sasl:
  # Requires a login on every listener. Needs tls.secretName and adminSecretName.
  enabled: false
  # A Secret with the tls.crt and tls.key of a client certificate. The hooks and `kubectl exec` log in with it.
  adminSecretName: ""
  # Must include the subject of that certificate.
  superUsers: ["User:CN=admin"]
  # A Secret whose keys are user names and whose values are passwords.
  usersSecretName: ""
  # "off", "log" or "enforce".
  acls: enforce

# Allows an installation although sasl.enabled is false. Every pod that can reach the brokers can then administer them.
allowUnauthenticated: false

# A Kafka listener for clients outside Kubernetes, with one Service per broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The host to which clients connect, such as "kafka-{id}.example.com". Default for NodePort: the IP address of the pod's node.
  host: ""
  # NodePort: the port of broker 1. Each further broker uses the next port.
  firstNodePort: 31092
  # LoadBalancer: the port of every broker.
  port: 9094
  # Annotations of each Service. {id} in a value is replaced by the broker's id.
  annotations: {}
  # Allows external access although sasl.enabled is false.
  allowUnauthenticated: false

# An Ingress for the HTTP listener, which serves the console and the schema registry.
ingress:
  enabled: false
  # Required, such as console.example.com.
  host: ""
  className: ""
  # With tls.secretName, add the annotation that makes your controller connect with HTTPS.
  annotations: {}
  # A Secret with the certificate that the Ingress presents.
  tlsSecretName: ""
  # Allows the Ingress although sasl.enabled is false.
  allowUnauthenticated: false

# Both resources need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  prometheusRule: false
  # Labels by which your Prometheus selects them.
  labels: {}
  interval: 30s
  # With SASL: a Secret with the username and password of a user that may describe the cluster.
  basicAuthSecretName: ""

# Runs `raftline apply` after each installation, upgrade and rollback. See docs/apply.md.
apply:
  # A ConfigMap with files of topics, group configs, ACLs, quotas and schemas.
  configMapName: ""
  # Removes the ACLs that the files do not list, for the principals that they name.
  removeAcls: false
  # Allows config changes that can delete records, such as a shorter retention.
  allowRecordDeletion: false

hooks:
  # How long a hook waits for the brokers to start. Moving replicas is limited only by Helm's --timeout.
  waitSeconds: 600
  resources:
    requests: {cpu: 50m, memory: 64Mi}

resources:
  requests: {cpu: "1", memory: 2Gi}

# Whether brokers run on different nodes: "required", "preferred" or "none".
podAntiAffinity: required
podDisruptionBudget: true
nodeAffinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
serviceAccountName: ""
podLabels: {}
podAnnotations: {}
extraVolumes: []
extraVolumeMounts: []

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
