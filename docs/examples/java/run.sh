#!/usr/bin/env bash
# A producer and a consumer in Java, with Apache Kafka's client.
. "$(dirname "$0")/../common.sh"
use_java
start_ottla

ottla topics create orders --partitions 3 >&2
"${java[@]}" OrderProducer
# Records keep their order within a partition. Partitions arrive in any order.
"${java[@]}" OrderConsumer 3 | sort -s -k 2,2
