#!/usr/bin/env bash
# Consumer groups with confluent-kafka, in a cluster that this script starts and kills.
# usage: run.sh FOLDER [java]     java: with Kafka's Java client and Kafka's tools too, which need a JDK with mvn
# Downloads into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
case ${2:-} in
'') kafka= ;;
java) kafka=$here/../java/kafka && "$kafka" fetch >/dev/null ;;
*) echo "unknown part $2: there is only java" >&2 && exit 2 ;;
esac
"$here/groups.py" "$ottla" ${kafka:+"$kafka"}
exec "$here/protocols.py" "$ottla" ${kafka:+"$kafka"}
