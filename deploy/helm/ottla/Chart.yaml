apiVersion: v2
name: ottla
description: A Kafka-compatible message broker with its own coordinators
type: application
# Both follow the version in Cargo.toml.
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.25.0-0"
