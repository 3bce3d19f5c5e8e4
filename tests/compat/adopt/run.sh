#!/usr/bin/env bash
# A real Kafka 4.4, and a Kafka 3.9 with a real ZooKeeper: filled, adopted, used, given back, used, and adopted again.
# usage: [BROKERS=3] run.sh FOLDER [kraft|zookeeper|old]...
#   BROKERS=3  each node is adopted by a run of its own; KRaft has a separate controller and a dynamic quorum
#   old        ZooKeeper mode with the protocol of Kafka 2.7: no topic IDs, and messages of formats 0 and 1
#   KEEP=DIR   keeps all data and logs, and the stopped cluster as DIR/MODE/kafka and DIR/MODE/adopted
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
[ $# -gt 0 ] || set -- kraft zookeeper
exec "$top/tests/harness/python" "$here/check.py" "$ottla" "$@"
