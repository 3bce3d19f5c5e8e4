#!/usr/bin/env bash
# Checks that the recorded ranges of numeric broker configs are still those of a real Kafka. A unit test of the broker
# compares our ranges with the same record.
# usage: run.sh [FOLDER]     It runs none of the programs in FOLDER. RECORD=1 writes the record again.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$here/../java/kafka" fetch >/dev/null || exit $?
KAFKA_HEAP_OPTS=-Xmx256M "$here/../java/kafka" server-run "$here/ConfigRanges.java" |
    grep -P '^[a-z.]+\t' >"$work/kafka.tsv"
[ -z "${RECORD:-}" ] || cp "$work/kafka.tsv" "$here/kafka-4.4.0.tsv"
diff -u "$here/kafka-4.4.0.tsv" "$work/kafka.tsv"
echo "$(wc -l <"$work/kafka.tsv") keys: same ranges as recorded"
