# docs/operating/kubernetes.md explains how to use this chart.

# Image that was built from the project's Dockerfile. Required.
image: ""
imagePullSecrets: []
# Number of nodes. Run `millstream cluster remove` before you lower it.
replicas: 3
# Secret with the keys join-token, users and node.pem. Defaults to the name of the release.
secret: ""
# Options of all nodes, as in docs/reference/options.md. Quote numbers.
options: {}
# Further sources of environment variables, for example a secret with the keys of a bucket.
envFrom: []
serviceAccountName: default
clusterDomain: cluster.local
storage:
  size: 20Gi
  # Defaults to the default storage class.
  class: ""
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  # A node sizes itself by this limit. Keep it equal to the request, and at least 512Mi.
  limits:
    memory: 2Gi
nodeSelector: {}
tolerations: []
