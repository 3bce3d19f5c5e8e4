#!/usr/bin/env bash
# kafkajs produces, consumes in a group of the classic protocol, the only one that it knows, and
# copies a topic in transactions.
# usage: run.sh FOLDER
# Needs node and npm, which downloads kafkajs into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
command -v npm >/dev/null || { echo "skipped: no npm on the PATH"; exit 77; }
NODE_PATH=$(node_modules "$here")
use_broker "${1:-}"
cd "$here"
export NODE_PATH KAFKAJS_NO_PARTITIONER_WARNING=1
timeout 150 node roundtrip.js "$address"
timeout 150 node transactions.js "$address"
