# Three brokers for development, without authentication. See docs/containers.md.
#   docker compose up --detach --wait
# Kafka clients connect to 127.0.0.1:9092 from the host, and to raftline-1:9092 from other containers.
name: raftline

x-broker: &broker
  image: raftline:local
  # The service raftline-1 builds the image.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  environment:
    RAFTLINE_CLUSTER: compose
    RAFTLINE_HOSTNAME_PATTERN: raftline-{id}
    RAFTLINE_PEER: 1=raftline-1:9192,2=raftline-2:9192,3=raftline-3:9192
    RAFTLINE_GRPC: 0.0.0.0:9192
    RAFTLINE_ADVERTISE_GRPC: raftline-{id}:9192
    RAFTLINE_KAFKA: CONTAINERS=0.0.0.0:9092,HOST=0.0.0.0:19092
    RAFTLINE_ADVERTISE_KAFKA: CONTAINERS=raftline-{id}:9092,HOST=127.0.0.1:{id+9091}
    RAFTLINE_HTTP: 0.0.0.0:9292
    RAFTLINE_ADVERTISE_HTTP: raftline-{id}:9292
    RAFTLINE_INSECURE_LISTEN: "true"
    RAFTLINE_AUTO_CREATE_TOPICS: "true"
    RAFTLINE_SHARDS: "1"
    # For the CLI inside the containers.
    RAFTLINE_BROKERS: raftline-1:9192,raftline-2:9192,raftline-3:9192

x-healthcheck: &healthcheck
  interval: 5s
  timeout: 15s
  start_period: 60s

services:
  raftline-1:
    <<: *broker
    build: .
    hostname: raftline-1
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:9292:9292"]
    volumes: ["data-1:/var/lib/raftline"]
    healthcheck:
      <<: *healthcheck
      test: [CMD, raftline, cluster, health, --broker, "1"]

  raftline-2:
    <<: *broker
    hostname: raftline-2
    ports: ["127.0.0.1:9093:19092", "127.0.0.1:9293:9292"]
    volumes: ["data-2:/var/lib/raftline"]
    healthcheck:
      <<: *healthcheck
      test: [CMD, raftline, cluster, health, --broker, "2"]

  raftline-3:
    <<: *broker
    hostname: raftline-3
    ports: ["127.0.0.1:9094:19092", "127.0.0.1:9294:9292"]
    volumes: ["data-3:/var/lib/raftline"]
    healthcheck:
      <<: *healthcheck
      test: [CMD, raftline, cluster, health, --broker, "3"]

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./tools/monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro,z
      - ./tools/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro,z

volumes:
  data-1:
  data-2:
  data-3:
