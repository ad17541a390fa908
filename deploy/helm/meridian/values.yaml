# One release runs one Region. docs/operate/helm.md explains how to install it.

# The number of hosts given to `meridian init`. Pod RELEASE-0 is node 1, and reads the Secret
# RELEASE-node-1. Changing this does not change the Region's members; see `meridian node`.
replicas: 3

# How long a restarted pod must stay ready before a rollout restarts the next one.
minReadySeconds: 30

# A Region raises its feature level a day after an upgrade, which ends the way back to the previous
# release. A date such as "2027-03-31" postpones that until the day has ended in UTC.
raiseLevelAfter: ""

# Gives each pod only its own node's Secret. This installs a MutatingAdmissionPolicy, so the cluster
# must serve that API, and you need the right to create cluster-wide admission policies. With
# `false`, every pod can read the keys of all nodes.
isolateSecrets: true

image:
  # Required: where you pushed the image that deploy/package builds.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# These must match the ports given to `meridian init`.
ports:
  api: 8101
  health: 8102
  cluster: 9101
# Use "[::]" for IPv6, or "$(POD_IP)" for only the pod's address.
listenAddress: 0.0.0.0

persistence:
  size: 20Gi
  # Empty selects the cluster's default. The storage must honor fsync.
  storageClass: ""

# A node needs about 3 GB of memory per million keys.
resources:
  requests:
    cpu: 500m
    memory: 512Mi

# RELEASE-api, for clients.
service:
  type: ClusterIP
  annotations: {}

# RELEASE-node-N, for Regions and operators outside this Kubernetes cluster.
nodeServices:
  enabled: false
  type: LoadBalancer
  annotations: {}

# Each list holds the NetworkPolicy peers that may connect to one port. The Region's own pods can
# always reach each other. Outgoing traffic is not restricted.
networkPolicy:
  enabled: true
  api:
    - namespaceSelector: {}
  health:
    - namespaceSelector: {}
  # Other Regions and operators.
  cluster:
    - podSelector: {}

# Allows one pod to be evicted at a time.
podDisruptionBudget:
  enabled: true

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

# Requires a different machine for each pod. Set it to false for a trial on one machine.
antiAffinity: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
# An existing service account, such as one with access to the backup bucket.
serviceAccountName: ""

extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
