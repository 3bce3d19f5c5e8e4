#!/usr/bin/env bash
# Compares the registry with Java's Avro on generated pairs of schemas: which schemas are valid, their stored text, and
# whether one can read the other. Needs a JDK with mvn, and python3.
# usage: run.sh FOLDER [PAIRS [SEED]]      default: 10000 pairs, seed 1
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
jars=$("$here/../java/kafka" libs "$here/pom.xml") || exit $?
unset BROKER
use_broker "${1:-}" --registry-port 0
registry=$(dev_address "$scratch/dev" registry)
echo "seed ${3:-1}"
java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$jars/*" "$here/AvroPairs.java" "${2:-10000}" "${3:-1}" >"$scratch/pairs" || exit 1
PYTHONPATH=$top/tests/harness python3 "$here/compare.py" "$registry" <"$scratch/pairs"
