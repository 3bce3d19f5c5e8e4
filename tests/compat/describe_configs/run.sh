#!/usr/bin/env bash
# Compares DescribeConfigs with that of a real Kafka, key by key.
# usage: run.sh FOLDER     Changes configs of the broker and resets them.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
kafka=$here/../java/kafka
use_broker "${1:-}"
work=$scratch
trap 'end_broker "$kafka" stop "$work/kafka"' EXIT
"$kafka" fetch >/dev/null || exit $?

# Not the port in the recorded answers, which may be in use.
read -r port controller < <(free_ports 2)
KAFKA_CONTROLLER_PORT=$controller KAFKA_PLAIN=1 "$kafka" start "$port" "$work/kafka" >/dev/null
export KAFKA_TIER=1
dump() { "$kafka" source "$here/DescribeConfigs.java" dump "$1"; }
dump "127.0.0.1:$port" |
    sed "s#$work/kafka/data#/data#g; s/127.0.0.1:$controller/127.0.0.1:19292/g; s/127.0.0.1:$port/127.0.0.1:9292/g" \
        >"$work/kafka.tsv"
diff -u "$here/kafka-4.4.0.tsv" "$work/kafka.tsv" || { echo "the recorded answers differ from a real Kafka's"; exit 1; }
dump "$address" >"$work/ottla.tsv"
"$kafka" source "$here/DescribeConfigs.java" compare "$work/kafka.tsv" "$work/ottla.tsv" "$here/allowed.tsv"
