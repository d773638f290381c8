# See docs/operate/kubernetes.md. Unknown keys are refused.

image:
  # No image is published: build one with deploy/container/build.sh, and push it to your registry.
  repository: localhost/portcullis
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: []

# Nodes of this release. All of them vote, so use an odd total. A change restarts every pod.
replicas: 3
# `guarded`: an update restarts a ready pod only while all pods are available. This installs admission policies, which needs
# cluster-wide rights. `manual`: no policies, and a pod is updated when you delete it.
updates: guarded
# The pause between two restarts of an update. Raise it to the time in which a node loads its data. Below 10, a restarted node may
# still stay out of elections, and a replaced one may not be promoted yet.
minReadySeconds: 10
# Replaces the names of the resources. The default is the release's name, with `-portcullis` unless it contains that.
fullnameOverride: ""
# The DNS suffix of this Kubernetes cluster.
clusterDomain: cluster.local

bootstrap:
  # The Secret with the files of `portcullis cluster bootstrap-files`. The default is FULLNAME-bootstrap.
  existingSecret: ""
  # Never form a new cluster. Set it once the cluster exists. A change restarts every pod.
  joinOnly: false
  # For a cluster of several releases: the DNS name of every node, this release's included.
  peers: []

# The region of this release's nodes.
region: ""

# Other node settings, by the names of docs/reference/settings.md. Put no secrets here.
settings:
  # 35 days, as long as the decision log.
  history-retention-s: 3024000

# The contents of the callers file (docs/operate/security.md). A change restarts the nodes.
callers: ""

tls:
  # More names and addresses for the node certificates, such as those of a load balancer.
  extraNames: []
  # A Secret of type kubernetes.io/tls that clients see instead of the node certificate. Renewals need no restart.
  existingSecret: ""

# Nodes listen on IPv4 and IPv6. On a kernel without IPv6, an image older than 0.5.0 starts only if this is true.
listenIPv4Only: false

service:
  type: ClusterIP
  # PreferDualStack or RequireDualStack gives the Service an address of each family. By default it has the cluster's primary one.
  ipFamilyPolicy: ""
  port: 8620
  # The port for the HTTP APIs, the console and SCIM, such as 8622; 0 leaves it out. Name its callers in networkPolicy.monitoring.
  httpPort: 0
  annotations: {}

# Kubernetes does not allow these to change after the installation.
persistence:
  size: 20Gi
  storageClass: ""

# The memory budget follows the memory limit. A CPU limit would stall lease renewals.
# These are for each pod. On a laptop, request `cpu: 100m` and `memory: 256Mi`.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

backup:
  # An `s3://`, `gs://` or `az://` location, or a folder below /var/backups/portcullis with `existingClaim`. Empty turns backups off.
  to: ""
  # Public keys from `portcullis backup keygen`. Required with `to`.
  recipients: []
  everySeconds: 86400
  keep: 7
  # Also archive every change there, so that a restore does not bring back revoked access.
  archive: true
  # A Secret with environment variables for the nodes and the Jobs, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  credentialsSecret: ""
  # A ReadWriteMany claim, mounted at /var/backups/portcullis.
  existingClaim: ""

recovery:
  # `restore` and `force-new` stop all nodes, and run a Job on one node's volume. `stop` runs no Job. Empty is normal operation.
  mode: ""
  # The pod whose volume is used.
  ordinal: 0
  # The backup to verify or restore. The default is the newest in `backup.to`.
  from: ""
  # A Secret whose key `identity` is the file of `portcullis backup keygen`. Required to verify and to restore; `force-new` uses it if set.
  identitySecret: ""
  # More flags, such as `--to=TIME`, `--shard=NAME` or `--confirm-others-stopped`.
  extraArgs: []
  # Runs `backup verify` as a Job with a scratch volume of `persistence.size`. It touches neither the nodes nor their claims.
  verify: false
  # More flags for it, such as `--archive=LOCATION`.
  verifyArgs: []

# A Deployment of `portcullis sync run` for each entry, named FULLNAME-sync-KEY. The first three values are required.
sync: {}
#  shop:
#    tenant: default
#    # Without the password.
#    database: postgres://portcullis_sync@db.shop.svc/shop
#    # A Secret with the database's `password`, and an `api-key` that has the role `writer`.
#    existingSecret: shop-sync
#    # A Secret whose key `ca.crt` verifies the database.
#    databaseCASecret: ""
#    # With tls.existingSecret: a Secret whose key `ca.crt` verifies that certificate, and its name unless that is the Service's.
#    clusterCASecret: ""
#    clusterServerName: ""
#    # One is active, and the others stand by.
#    replicas: 2
#    resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}

monitoring:
  # A Secret whose key `token` is the monitoring token. By default the chart generates FULLNAME-monitoring.
  existingSecret: ""
  # These need the Prometheus Operator.
  podMonitor: false
  # Replaces the PodMonitor's `tlsConfig`. Required with `tls.existingSecret`.
  tlsConfig: {}
  # The contents of a rule file: `--set-file monitoring.rules=deploy/monitoring/alerts.yml`.
  rules: ""
  # The labels by which your Prometheus selects both.
  labels: {}

# Each list holds NetworkPolicy peers, and an empty list admits no other pods than the chart's.
# Outgoing connections are not restricted.
networkPolicy:
  enabled: true
  clients:
    - podSelector: {}
  monitoring:
    - podSelector: {}
  # The nodes of other releases of the same cluster.
  peers: []

podDisruptionBudget:
  enabled: true

# How long a node may wait for its peers and load its data before it is restarted.
startupTimeoutSeconds: 3600

# The chart adds the label selector.
topologySpreadConstraints:
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# The service account of the nodes and the Jobs.
serviceAccountName: ""
# If there are any, the chart creates that account with them, by default as FULLNAME. For web identity, such as `eks.amazonaws.com/role-arn`.
serviceAccountAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
podLabels: {}
podAnnotations: {}
# For the nodes and the Jobs.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
