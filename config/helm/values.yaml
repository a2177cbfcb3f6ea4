# docs/src/kubernetes.md shows an installation. The chart creates no Secret and reads none: it only names yours.

image:
  # Required: where you pushed the image.
  repository: ""
  # Required.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with credentials for the registry.
  pullSecrets: []

# Required: a Secret with the keys `voters` and `clients`, each with another text of at least 32 random characters.
joinSecret: ""

# One of the two is required.
tls:
  # A Secret of type kubernetes.io/tls, for the port of MCP.
  secretName: ""
  # Plain HTTP, where a mesh encrypts the traffic or the network is trusted.
  insecure: false

# Addresses and networks of HTTP proxies, such as an ingress controller's pods, whose `X-Forwarded-For` names the client.
trustedProxies: []

# Tollgate's configuration, the same for all pods; config/full.yaml has every key. The chart sets `listeners`, the drain
# times, `cluster.backups`, and the keys of `cluster` that form the cluster. It adds the names of the Service and the
# Ingress to `hosts`.
config:
  # Without a limit of CPU, 0 would start a thread for each core of the machine.
  runtimes: 2
  log:
    format: json

# Secrets that `config` or stored servers refer to, as { file: /etc/tollgate/secrets/NAME/KEY }.
secrets: []
# Environment variables of all pods, as in a container.
env: []
envFrom: []
# Further volumes of all pods, as in a pod, and their mounts, as in a container.
extraVolumes: []
extraVolumeMounts: []

voters:
  # 3 survive one failure, and 5 two.
  replicas: 3
  # Whether the first voter begins a cluster when every voter is empty. Default: only if they start within an hour of
  # `helm install`, so that the loss of all volumes waits for a restore.
  bootstrap: null
  # Whether the Service leads to the voters too. It always does if there are no lease clients.
  serve: false
  storage:
    size: 2Gi
    # Default: that of the Kubernetes cluster. Every commit waits for this disk.
    className: ""
  resources:
    requests: { cpu: 250m, memory: 256Mi }
  nodeSelector: {}
  tolerations: []
  # Default: on different machines and in different zones, where possible.
  affinity: {}
  topologySpreadConstraints: []

clients:
  replicas: 2
  # How long a lease client may be silent until the cluster forgets it.
  removeAfter: 10m
  autoscaling:
    enabled: false
    minReplicas: 2
    maxReplicas: 10
    cpuPercent: 70
  resources:
    requests: { cpu: 250m, memory: 128Mi }
  nodeSelector: {}
  tolerations: []
  # Default: on different machines, where possible.
  affinity: {}
  topologySpreadConstraints: []

# Backups that each voter makes by itself. They are off without a volume.
backups:
  # The source of a volume that outlives the pods, as in a pod's `volumes` but without `name`. All voters mount it, and
  # their user must be able to write to it. Typically it is a ReadWriteMany claim of yours:
  #   volume: { persistentVolumeClaim: { claimName: tollgate-backups } }
  volume: {}
  # The time between two backups of a voter, in minutes, hours or days: `30m`, `6h`, `1d`. Default: `24h`.
  every: ""
  # How many backups each voter keeps, 1 to 10000. Default: 7.
  keep: null

# The pods' grace period is the sum of both and 20 seconds, in which a node returns its leases and hands over.
drain:
  # How long a stopping pod still accepts connections, until every proxy knows that it stops.
  delaySeconds: 8
  # How long its calls may take to finish after that.
  timeoutSeconds: 30

service:
  type: ClusterIP
  port: 7420
  annotations: {}

# An Ingress for the Service. Its controller has the duties in "Behind a load balancer" of docs/src/operating.md.
ingress:
  # The name that clients use. Without one there is no Ingress.
  host: ""
  className: ""
  # A Secret with the certificate for that name.
  tlsSecretName: ""
  # The chart adds those that ingress-nginx needs, and yours replace them. Any other controller needs its own here.
  annotations: {}

# Closes the pods' ports, except to these peers. The port of the cluster is open only to the gateways of this release.
networkPolicy:
  enabled: false
  # Who may reach MCP and the metrics, as in a NetworkPolicy's `from`. Default: the pods of this namespace. An empty
  # list admits nobody.
  mcpFrom: [{ podSelector: {} }]
  metricsFrom: [{ podSelector: {} }]

# The pods' account. Its token is not mounted.
serviceAccount:
  # The name of an account of yours. Default: the chart creates one.
  existing: ""
  # Annotations of the account that the chart creates.
  annotations: {}

# Keys that replace those of the chart's probes, such as `readiness: { periodSeconds: 5 }`. Keep `startup` and
# `liveness` away from /readyz, which needs a leader.
probes:
  startup: {}
  readiness: {}
  liveness: {}

# `helm test` checks the installed configuration. With a token, it also lists tools as an agent would.
test:
  # A Secret whose key `token` has a grant's token.
  tokenSecret: ""
  # Default: /mcp at the Service's name, which the certificate must then have.
  url: ""
  # The certificates to trust, such as /etc/tollgate/tls/ca.crt from `tls.secretName`. Default: those of the image.
  caFile: ""

# Whether the platform gives pods their user and `fsGroup`, as OpenShift does. Otherwise both are 10001. Choose before the
# installation: a voter's files belong to the user that wrote them.
assignedIds: false

# Where pods listen: `0.0.0.0`, `[::]` for IPv6, or `${POD_IP}`.
bindAddress: 0.0.0.0
clusterDomain: cluster.local
podAnnotations: {}
podLabels: {}
priorityClassName: ""

# Both need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  interval: 15s
  # The text of a file of rules, which becomes a PrometheusRule: --set-file monitoring.rules=config/alerts.yml
  rules: ""
  # Labels by which your Prometheus selects both.
  labels: {}

# The number of a voter: renders the Job that recovers the cluster from its volume. Only for `helm template`.
recoverFrom: null
# The name of a file in `backups.volume`: renders the Job that restores the cluster from it. Only for `helm template`.
restoreFrom: ""
