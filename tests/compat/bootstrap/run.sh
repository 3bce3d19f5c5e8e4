#!/usr/bin/env bash
# Each Kafka client produces, joins a group and administers, with three coordinators as its bootstrap servers. One of them
# is down, and the cluster is new each time (cluster.py). The programs start a new client for each kind of call, so that
# the call is its first.
# usage: run.sh FOLDER [CLIENT…]     CLIENT: names in `clients` below (the default)
#                                    MODES: some of those in cluster.py (default: all)
# Needs kcat, python3 with venv, Node.js, Go, a JDK with mvn, and for rdkafka make and the headers of OpenSSL.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
clients=(ottla kcat confluent-kafka aiokafka kafka-python-2 kafka-python-3 kafkajs franz-go sarama kafka-go rdkafka java quix connect)
[ $# = 0 ] || clients=("$@")
# The others give up when no broker answers, with any kind of bootstrap server.
patient_clients=" confluent-kafka kafka-python-3 kafkajs franz-go sarama java "

on_new_cluster() { PYTHONPATH=$top/tests/harness python3 "$here/cluster.py" "$binaries" "$mode" "$@"; } # COMMAND...

in_python() { # ENVIRONMENT PACKAGE SCRIPT [ARGUMENT]
    local environment
    environment=$(venv "$1" "$2") && on_new_cluster "$environment/bin/python" "$here/$3" "${@:4}"
}

build_rdkafka() { # FOLDER
    mkdir -p "$1/src" && cp -p "$here/first_calls.rs" "$1/src/main.rs" && cp "$here/first_calls.lock" "$1/Cargo.lock" || return
    printf '%s\n' '[package]' 'name = "first_calls"' 'version = "0.0.0"' 'edition = "2024"' '[workspace]' '[dependencies]' \
        'futures-executor = "0.3"' 'rdkafka = { version = "=0.39.0", default-features = false, features = ["ssl"] }' >"$1/Cargo.toml"
    # The crate always optimizes librdkafka, which takes long. The last -O counts.
    printf '#!/bin/sh\nexec cc "$@" -O0 -g0\n' >"$1/cc" && chmod +x "$1/cc" || return
    (cd "$1" && CC=$1/cc CARGO_TARGET_DIR=$1/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo build --quiet --locked)
}

client() {
    case $1 in
    ottla) on_new_cluster bash "$here/first_calls.sh" "$ottla" ;;
    kcat) on_new_cluster bash "$here/first_calls_kcat.sh" ;;
    confluent-kafka) on_new_cluster "$top/tests/harness/python" "$here/first_calls_librdkafka.py" "$1" ;;
    quix) in_python quix quixstreams first_calls_librdkafka.py "$1" ;;
    aiokafka) in_python aiokafka aiokafka first_calls_aiokafka.py ;;
    kafka-python-2) in_python kafka_python_2 kafka-python==2.2.15 first_calls.py ;;
    kafka-python-3) in_python kafka_python_3 kafka-python==3.0.12 first_calls.py ;;
    kafkajs)
        local modules
        modules=$(node_modules "$here/../node") && NODE_PATH=$modules on_new_cluster node "$here/first_calls.js"
        ;;
    franz-go | sarama | kafka-go)
        GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw \
            go build -C "$here/../logins/go" -o "$SUITES_DIR/go/bootstrap" ./bootstrap &&
            on_new_cluster "$SUITES_DIR/go/bootstrap" "$1"
        ;;
    rdkafka) build_rdkafka "$SUITES_DIR/bootstrap-rust" && on_new_cluster "$SUITES_DIR/bootstrap-rust/target/debug/first_calls" ;;
    java) "$here/../java/kafka" fetch && KAFKA_TIER=1 on_new_cluster "$here/../java/kafka" source "$here/FirstCalls.java" ;;
    connect)
        # shellcheck disable=SC2016
        "$here/../java/kafka" libs "$here/../connect/pom.xml" >/dev/null &&
            on_new_cluster bash -c 'BROKER=$1 exec "$0"' "$here/../connect/run.sh"
        ;;
    *) echo "there is no client $1" && return 1 ;;
    esac
}

passed=0 failed=0
for name in "${clients[@]}"; do
    for mode in ${MODES:-open secure direct open-early secure-early}; do
        [[ $mode != *-early || $patient_clients = *" $name "* ]] || continue
        began=$SECONDS
        if client "$name"; then
            echo "ok $name, $mode ($((SECONDS - began)) s)"
            passed=$((passed + 1))
        else
            echo "FAILED $name, $mode"
            failed=$((failed + 1))
        fi
    done
done
echo "bootstrap: $passed passed, $failed failed"
[ "$failed" = 0 ]
