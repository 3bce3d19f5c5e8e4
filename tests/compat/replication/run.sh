#!/usr/bin/env bash
# Apache Kafka's tools for replicas, and its consumer, on three brokers in three racks that this script starts.
# usage: run.sh FOLDER [PART…]      FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`; the parts are the
#                                   functions of tools.py that its main function lists
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
"$here/../java/kafka" fetch >/dev/null || exit $?
exec "$here/tools.py" "$binaries" "$here/../java/kafka" "${@:2}"
