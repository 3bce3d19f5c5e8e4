#!/usr/bin/env bash
# Each Kafka client with a coordinator as its only bootstrap server. The short suites of the other folders run again
# that way. The programs of this folder run both ways, and start a new client for each kind of call, so that the call is
# its first.
# usage: run.sh FOLDER [CLIENT…]     CLIENT: names in `clients` below (the default), quix or connect
# Needs what those suites need: python3 with venv, Node.js, Go, and a JDK with mvn.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
clients=(ottla kcat confluent-kafka aiokafka kafka-python-2 kafka-python-3 kafkajs franz-go sarama java)
[ $# = 0 ] || clients=("$@")

suite() { BOOTSTRAP=coordinator "$here/../$1/run.sh" "$binaries" "${@:2}"; }

# Runs a command with the coordinator's address as its last argument, on a cluster without any topic, and then with the
# broker's.
both_ways() ( # COMMAND...
    use_broker "$binaries" --config group.initial.rebalance.delay.ms=0 --config offsets.topic.num.partitions=2 \
        --config transaction.state.log.num.partitions=2
    timeout 240 "$@" "$(dev_address "$scratch/dev" coordinator)" && timeout 240 "$@" "$address"
)

kafka_python() { # NAME VERSION
    local environment
    environment=$(venv "$1" "kafka-python==$2") && both_ways "$environment/bin/python" "$here/first_calls.py"
}

client() {
    case $1 in
    ottla) both_ways bash "$here/first_calls.sh" "$ottla" ;;
    kcat | aiokafka | quix | connect) suite "$1" ;;
    confluent-kafka) suite confluent_kafka transactions && suite confluent_kafka roundtrip ;;
    kafka-python-2) kafka_python kafka_python_2 2.2.15 ;;
    kafka-python-3) kafka_python kafka_python_3 3.0.12 ;;
    kafkajs) suite node && NODE_PATH=$SUITES_DIR/node/node_modules both_ways node "$here/first_calls.js" ;;
    franz-go) suite go ;;
    sarama)
        GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw \
            go build -C "$here/../logins/go" -o "$SUITES_DIR/go/sarama" ./bootstrap && both_ways "$SUITES_DIR/go/sarama"
        ;;
    java) KAFKA_TIER=1 both_ways "$here/../java/kafka" source "$here/FirstCalls.java" ;;
    *) echo "there is no client $1" && return 1 ;;
    esac
}

failed=0
for name in "${clients[@]}"; do
    began=$SECONDS
    if client "$name"; then
        echo "ok $name ($((SECONDS - began)) s)"
    else
        echo "FAILED $name"
        failed=$((failed + 1))
    fi
done
echo "bootstrap: $((${#clients[@]} - failed)) passed, $failed failed"
[ "$failed" = 0 ]
