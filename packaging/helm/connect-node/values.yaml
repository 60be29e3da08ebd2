image:
  # Required: the repository to which you pushed the image.
  repository: ""
  # Defaults to the chart's appVersion. Quote a tag such as "1.10", which YAML would read as 1.1.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# At most 511, because a group has up to 512 workers, and an update adds one.
replicas: 2

# The port of the REST API (TCP) and of gossip (UDP).
port: 8083

# Worker settings. bootstrap.servers and group.id are required. The internal topics default to group.id followed by
# -configs, -offsets and -status. These values end up in a ConfigMap, so pass secrets through `env` or a config provider.
config:
  # Choose a name that is unique on the brokers. Releases with the same one run each other's connectors.
  # group.id: shop-prod-connect
  key.converter: org.apache.kafka.connect.json.JsonConverter
  value.converter: org.apache.kafka.connect.json.JsonConverter
  # Labels that connectors can require. The tasks of a connector are spread over the values of `zone`.
  # worker.labels: pool=large,zone=eu-1a

# Environment variables, in the syntax of a container. CONNECT_* variables override `config`.
env: []
envFrom: []

resources:
  requests:
    cpu: 100m
    memory: 256Mi

# /health fails during a broker outage, which a restart would not fix. The startup and liveness probes therefore use
# /cluster/self, which needs neither Kafka nor credentials.
startupProbe:
  httpGet:
    path: /cluster/self
    port: rest
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 300
livenessProbe:
  httpGet:
    path: /cluster/self
    port: rest
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet:
    path: /health
    port: rest
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 3

# Must exceed task.shutdown.graceful.timeout.ms by more than 10 s.
terminationGracePeriodSeconds: 60
# How long a deleted pod keeps running before it gets SIGTERM, so that the Service stops sending it requests first. It is
# added to the grace period.
shutdownDelaySeconds: 3
# The container's hooks. A preStop hook replaces the delay.
lifecycle: {}

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may use the REST API and /metrics, in addition to the pods in the same namespace that have
  # the label connect-node/client=DEPLOYMENT.
  clients: []
  # Other releases in this namespace whose workers have the same group.id, for example with other labels.
  otherReleases: []
  # The TCP ports on which Linkerd and Istio's ambient mode deliver connections. They are open to workers and clients.
  meshPorts: [4143, 15008]
  # More TCP ports for workers and clients, such as 9404 for a metrics exporter.
  extraPorts: []
  # NetworkPolicy egress rules. If there are any, the workers can reach only each other, DNS and these destinations.
  egress: []

serviceAccount:
  # If false, `name` must be an existing account.
  create: true
  name: ""
  annotations: {}

# The Secrets and ConfigMaps in this namespace that the Kubernetes config providers may read. The pods get a service
# account token only if a list is not empty, or if the account is an existing one.
rbac:
  secrets: []
  configMaps: []

service:
  type: ClusterIP
  # The protocol that both Services declare. With "tcp", Istio forwards connections instead of HTTP requests.
  appProtocol: ""
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

volumes: []
volumeMounts: []
initContainers: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# Defaults to spreading the workers over the nodes where possible.
topologySpreadConstraints: []
