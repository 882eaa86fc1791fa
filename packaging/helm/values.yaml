# docs/operating/kubernetes.md explains how to use this chart.

# Image that was built from the project's Dockerfile. Required.
image: ""
imagePullSecrets: []
# Number of nodes. Run `millstream cluster remove` before you lower it.
replicas: 3
# Secret with the keys join-token and users. Defaults to the name of the release.
secret: ""
# Secret with the keys tls.crt, tls.key and ca.crt. Defaults to RELEASE-tls.
tlsSecret: ""
# Options of all nodes, as in docs/reference/options.md, for example `log.retention.hours: 24`.
# Secret ones go into a Secret in envFrom. A `super.users` must include the first user.
options: {}
# text or json.
logFormat: text
storage:
  size: 20Gi
  # Defaults to the default storage class.
  class: ""
resources:
  requests:
    cpu: 500m
  # A node sizes itself by this limit, which is also its request. It needs at least 512Mi.
  limits:
    memory: 2Gi

# Lets pods share a machine although that machine's loss can stop the cluster. They then have no rack.
sharedMachines: false
# The rack of a node: machine or zone. With zone, the service account gets the right to read nodes.
rack: machine
nodeSelector: {}
affinity: {}
tolerations: []
priorityClassName: ""

# Opens the cluster to clients outside Kubernetes. Set one of the first two values.
external:
  # A name or address that leads to the machines.
  nodePort: ""
  # A name for the first load balancer. Each pod gets another one, as POD.NAME.
  loadBalancer: ""
  # Node ports: this one and the next nine for the pods, then Kafka, HTTPS and PostgreSQL. It must end with 0.
  firstPort: 30100
  annotations: {}

# Serves live rows to web pages at port 9082 of the service, for your ingress. The other options live.* go into `options`.
live: false

# Applies a project after each install and upgrade.
project:
  # ConfigMap with the project's files.
  configMap: ""
  # Its key with the values of variables, such as prod.toml.
  vars: ""
  resources:
    requests:
      cpu: 100m
    limits:
      memory: 512Mi

# Labels of all objects and pods.
labels: {}
podLabels: {}
podAnnotations: {}
serviceAnnotations: {}
serviceAccount:
  create: true
  # Defaults to the name of the release.
  name: ""
  annotations: {}
# Any uid works. Set the three ids to null if your platform assigns them. To change runAsUser later,
# change fsGroup too: only then does Kubernetes open the existing files to it.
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
# Further variables of the nodes, for example from a secret with the keys of a bucket.
env: []
envFrom: []
volumes: []
volumeMounts: []
clusterDomain: cluster.local

# Needs the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
# Opens the port of the cluster only to its nodes. The lists are the `from` of a NetworkPolicy; an empty one admits all.
networkPolicy:
  enabled: false
  clients: []
  metrics: [{podSelector: {}}]
