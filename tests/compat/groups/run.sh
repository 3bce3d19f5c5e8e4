#!/usr/bin/env bash
# Consumer groups with confluent-kafka, Kafka's Java client and Kafka's tools, in a cluster that this script starts
# and kills.
# usage: run.sh FOLDER
# Installs confluent-kafka into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
"$here/../java/kafka" fetch >/dev/null || exit $?
"$here/groups.py" "$ottla" "$here/../java/kafka"
exec "$here/protocols.py" "$ottla" "$here/../java/kafka"
