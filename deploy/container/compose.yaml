# Three coordinators and three brokers with TLS, authentication and ACLs:
#   docker compose up --wait
#   docker compose run --rm cli topics create greetings
# Clients join the network of this project, and use the files in the volume "secure".
name: ottla

x-image: &image
  image: ${OTTLA_IMAGE:-ottla}
  # No registry has this image.
  pull_policy: never

x-server: &server
  <<: *image
  restart: unless-stopped
  # A broker hands its partitions over and flushes its logs before it exits.
  stop_grace_period: 3m
  healthcheck:
    test: ["CMD", "ottla-health", "--strict"]
    retries: 3
    # A broker may have to recover its logs.
    start_period: 10m

x-coordinator: &coordinator
  <<: *server
  depends_on:
    init: {condition: service_completed_successfully}

x-broker: &broker
  <<: *server
  # Brokers then stop first, while the coordinators can still move their partitions. One coordinator that is down must not
  # keep a broker from starting, so the condition is not service_healthy.
  depends_on:
    init: {condition: service_completed_successfully}
    coordinator-1: {condition: service_started}
    coordinator-2: {condition: service_started}
    coordinator-3: {condition: service_started}

services:
  # Creates the certificate authority, the certificates and all config files, once. At every start it copies each server's
  # files to a volume of their own, so that no server can read the authority's key or the administrator's password.
  init:
    <<: *image
    build:
      context: ../..
      dockerfile: deploy/container/Containerfile
    # The servers' new volumes belong to root.
    user: "0:0"
    network_mode: none
    healthcheck: {disable: true}
    command:
      - sh
      - -ec
      - |
        as_ottla="setpriv --reuid 10001 --regid 10001 --clear-groups"
        test -e /etc/ottla/client.properties ||
          $$as_ottla ottla secure init --separate-secrets --dir /etc/ottla --data-dir /var/lib/ottla \
            --hosts broker-1,broker-2,broker-3 --coordinator-hosts coordinator-1,coordinator-2,coordinator-3
        for copies in /mnt/*; do
          cd "/etc/ottla/servers/$${copies##*/}"
          for name in *; do
            # A running server must not see half a file.
            rm -rf "$$copies/.new"
            cp -a "$$name" "$$copies/.new"
            test ! -d "$$name" || rm -rf "$$copies/$$name"
            mv "$$copies/.new" "$$copies/$$name"
          done
          for copy in "$$copies"/*; do test -e "$${copy##*/}" || rm -r "$$copy"; done
        done
    volumes:
      - secure:/etc/ottla
      - coordinator-1-files:/mnt/coordinator-1
      - coordinator-2-files:/mnt/coordinator-2
      - coordinator-3-files:/mnt/coordinator-3
      - broker-1-files:/mnt/broker-1
      - broker-2-files:/mnt/broker-2
      - broker-3-files:/mnt/broker-3

  coordinator-1:
    <<: *coordinator
    command: coordinator serve --config /etc/ottla/servers/coordinator-1/coordinator.properties
    volumes: ["coordinator-1-files:/etc/ottla/servers/coordinator-1:ro", "coordinator-1:/var/lib/ottla"]

  coordinator-2:
    <<: *coordinator
    command: coordinator serve --config /etc/ottla/servers/coordinator-2/coordinator.properties
    volumes: ["coordinator-2-files:/etc/ottla/servers/coordinator-2:ro", "coordinator-2:/var/lib/ottla"]

  coordinator-3:
    <<: *coordinator
    command: coordinator serve --config /etc/ottla/servers/coordinator-3/coordinator.properties
    volumes: ["coordinator-3-files:/etc/ottla/servers/coordinator-3:ro", "coordinator-3:/var/lib/ottla"]

  broker-1:
    <<: *broker
    command: broker --config /etc/ottla/servers/broker-1/broker.properties
    volumes: ["broker-1-files:/etc/ottla/servers/broker-1:ro", "broker-1:/var/lib/ottla"]

  broker-2:
    <<: *broker
    command: broker --config /etc/ottla/servers/broker-2/broker.properties
    volumes: ["broker-2-files:/etc/ottla/servers/broker-2:ro", "broker-2:/var/lib/ottla"]

  broker-3:
    <<: *broker
    command: broker --config /etc/ottla/servers/broker-3/broker.properties
    volumes: ["broker-3-files:/etc/ottla/servers/broker-3:ro", "broker-3:/var/lib/ottla"]

  cli:
    <<: *image
    profiles: ["cli"]
    command: ["--help"]
    environment:
      OTTLA_COMMAND_CONFIG: /etc/ottla/client.properties
    # Writable for "secure renew" and "secure issue".
    volumes: ["secure:/etc/ottla"]

volumes:
  secure:
  coordinator-1:
  coordinator-1-files:
  coordinator-2:
  coordinator-2-files:
  coordinator-3:
  coordinator-3-files:
  broker-1:
  broker-1-files:
  broker-2:
  broker-2-files:
  broker-3:
  broker-3-files:
