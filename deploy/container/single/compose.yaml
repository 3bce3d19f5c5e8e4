# One broker with its own coordinator and the schema registry, without authentication, for development:
#   docker compose up --wait
#   ottla topics create greetings
# The host connects to localhost:9092 and http://localhost:8081, other services of this project to ottla:19092 and
# http://ottla:8081. The ports are published on the host's loopback address only.
name: ottla-single

services:
  ottla:
    image: ${OTTLA_IMAGE:-ottla}
    # No registry has this image.
    pull_policy: never
    build:
      context: ../../..
      dockerfile: deploy/container/Containerfile
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:8081:8081"
    environment:
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://ottla:19092,HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT
      OTTLA_BROKER_SCHEMA_REGISTRY_LISTEN: 0.0.0.0:8081
      OTTLA_BROKER_INSECURE_LISTENERS: PLAINTEXT,HOST,REGISTRY
    volumes: ["data:/var/lib/kafka/data"]
    healthcheck:
      test: ["CMD", "ottla-health", "--strict"]
      interval: 2s

volumes:
  data:
