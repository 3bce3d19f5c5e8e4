#!/usr/bin/env bash
# Archives the folders of a stopped Kafka 4.4 with three brokers (kafka.tar.zst), and the same with their coordinator
# after this build's adoption (adopted.tar.zst). tests/cluster/cli/adoption.rs opens both with later builds.
#
#   tests/released/adoption/record.sh FOLDER    FOLDER has the program ottla
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
BROKERS=3 KEEP=$work "$here/../../compat/adopt/run.sh" "$1" kraft
rm -r "$work/kraft/kafka/coordinator"
for stage in kafka adopted; do
    tar --create --sparse --zstd --file "$here/$stage.tar.zst" --directory "$work/kraft" "$stage"
done
ls -l "$here"
