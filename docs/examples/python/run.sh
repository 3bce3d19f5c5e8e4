#!/usr/bin/env bash
# A producer and a consumer in Python, with confluent-kafka.
. "$(dirname "$0")/../common.sh"
use_python
start_ottla

ottla topics create orders --partitions 3 >&2
python producer.py
# Records keep their order within a partition. Partitions arrive in any order.
python consumer.py 3 | sort -s -k 2,2
