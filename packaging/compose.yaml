# Three nodes on one machine, for development. See docs/operating/kubernetes.md.
name: millstream

x-node: &node
  image: millstream
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 2m
  depends_on:
    token: {condition: service_completed_successfully}
  command: [serve, --config=/token/token.toml]
  environment: &options
    MILLSTREAM_DATA_DIR: /data/node
    MILLSTREAM_CLUSTER_JOIN: node1:9093,node2:9093,node3:9093
    MILLSTREAM_CLUSTER_LISTENER: 0.0.0.0:9093
    MILLSTREAM_LISTENERS: CONTAINERS://0.0.0.0:9092,HOST://0.0.0.0:9094
    MILLSTREAM_LISTENER_SECURITY_PROTOCOL_MAP: CONTAINERS:PLAINTEXT,HOST:PLAINTEXT
    MILLSTREAM_HTTP_LISTENER: 0.0.0.0:9080
    MILLSTREAM_POSTGRES_LISTENER: 0.0.0.0:5432
    # No login: the ports are open only to this machine and to the containers of this network.
    MILLSTREAM_ALLOW_UNAUTHENTICATED_REMOTE: "true"
  healthcheck:
    test: [CMD, millstream, cluster, status]
    interval: 5s
    start_period: 3m

services:
  # Creates the cluster's token once. It stays as long as the data does.
  token:
    image: millstream
    pull_policy: never
    network_mode: none
    entrypoint: [sh, -ec]
    command:
      - |
        [ ! -s /data/token.toml ] || exit 0
        token=$$(millstream cluster join-token --new)
        echo "'cluster.join.token' = '$$token'" > /data/token.toml
    volumes: ["token:/data"]
  node1:
    <<: *node
    environment:
      <<: *options
      MILLSTREAM_CLUSTER_ADVERTISED_LISTENER: node1:9093
      MILLSTREAM_ADVERTISED_LISTENERS: CONTAINERS://node1:9092,HOST://127.0.0.1:9092
    ports: ["127.0.0.1:9092:9094", "127.0.0.1:9080:9080", "127.0.0.1:5432:5432"]
    volumes: ["node1:/data", "token:/token:ro"]
  node2:
    <<: *node
    environment:
      <<: *options
      MILLSTREAM_CLUSTER_ADVERTISED_LISTENER: node2:9093
      MILLSTREAM_ADVERTISED_LISTENERS: CONTAINERS://node2:9092,HOST://127.0.0.1:9192
    ports: ["127.0.0.1:9192:9094", "127.0.0.1:9180:9080", "127.0.0.1:5433:5432"]
    volumes: ["node2:/data", "token:/token:ro"]
  node3:
    <<: *node
    environment:
      <<: *options
      MILLSTREAM_CLUSTER_ADVERTISED_LISTENER: node3:9093
      MILLSTREAM_ADVERTISED_LISTENERS: CONTAINERS://node3:9092,HOST://127.0.0.1:9292
    ports: ["127.0.0.1:9292:9094", "127.0.0.1:9280:9080", "127.0.0.1:5434:5432"]
    volumes: ["node3:/data", "token:/token:ro"]

volumes:
  token:
  node1:
  node2:
  node3:
