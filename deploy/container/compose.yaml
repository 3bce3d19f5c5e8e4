# Three coordinators and three brokers with TLS, authentication and ACLs:
#   docker compose up -d
#   docker compose run --rm cli topics create greetings
# Clients join the network of this project, and use the files in the volume "secure".
name: ottla

x-ottla: &ottla
  image: ottla
  pull_policy: never
  restart: unless-stopped
  # A broker hands its partitions over and flushes its logs before it exits.
  stop_grace_period: 3m
  ulimits:
    nofile: 524288
  depends_on:
    init:
      condition: service_completed_successfully

services:
  # Creates the authority, the certificates and all config files, once. The servers' files hold no secrets:
  # they read them from broker.secrets and coordinator.secrets through the config provider "file".
  init:
    image: ottla
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    entrypoint: ["sh", "-c"]
    command:
      - >-
        test -e /etc/ottla/client.properties ||
        ottla secure init --separate-secrets --dir /etc/ottla --data-dir /var/lib/ottla
        --hosts broker-1,broker-2,broker-3 --coordinator-hosts coordinator-1,coordinator-2,coordinator-3
    volumes: ["secure:/etc/ottla"]

  coordinator-1:
    <<: *ottla
    command: coordinator serve --config /etc/ottla/servers/coordinator-1/coordinator.properties
    volumes: ["secure:/etc/ottla:ro", "coordinator-1:/var/lib/ottla"]

  coordinator-2:
    <<: *ottla
    command: coordinator serve --config /etc/ottla/servers/coordinator-2/coordinator.properties
    volumes: ["secure:/etc/ottla:ro", "coordinator-2:/var/lib/ottla"]

  coordinator-3:
    <<: *ottla
    command: coordinator serve --config /etc/ottla/servers/coordinator-3/coordinator.properties
    volumes: ["secure:/etc/ottla:ro", "coordinator-3:/var/lib/ottla"]

  broker-1:
    <<: *ottla
    command: broker --config /etc/ottla/servers/broker-1/broker.properties
    volumes: ["secure:/etc/ottla:ro", "broker-1:/var/lib/ottla"]

  broker-2:
    <<: *ottla
    command: broker --config /etc/ottla/servers/broker-2/broker.properties
    volumes: ["secure:/etc/ottla:ro", "broker-2:/var/lib/ottla"]

  broker-3:
    <<: *ottla
    command: broker --config /etc/ottla/servers/broker-3/broker.properties
    volumes: ["secure:/etc/ottla:ro", "broker-3:/var/lib/ottla"]

  cli:
    image: ottla
    pull_policy: never
    profiles: ["cli"]
    command: ["--help"]
    environment:
      OTTLA_COMMAND_CONFIG: /etc/ottla/client.properties
    volumes: ["secure:/etc/ottla:ro"]

volumes:
  secure:
  coordinator-1:
  coordinator-2:
  coordinator-3:
  broker-1:
  broker-2:
  broker-3:
