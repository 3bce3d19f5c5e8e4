#!/usr/bin/env bash
# Sends the same random produce, transaction and fetch requests to Ottla and to an Apache Kafka 4.4.0, and compares the
# answers and the logs. Starts both, unless $BROKER and $KAFKA name running ones. Needs Python 3.11, a JDK and mvn.
# usage: run.sh FOLDER [--seed N] [--sequences N] [--verbose]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
kafka=$here/../java/kafka
config=transaction.state.log.num.partitions=1

use_broker "${1:-}" --no-console --no-registry --config "$config"
if [ -z "${KAFKA:-}" ]; then
    trap 'end_broker "$kafka" stop "$scratch/kafka"' EXIT
    read -r port KAFKA_CONTROLLER_PORT < <(free_ports 2)
    export KAFKA_CONTROLLER_PORT
    "$kafka" start "$port" "$scratch/kafka" "$config" >/dev/null
    KAFKA=127.0.0.1:$port
fi
python3 -u "$here/main.py" --kafka "$KAFKA" --ottla "$address" --command "$0 ${1:-}" "${@:2}"
