#!/usr/bin/env bash
# Mirrors an Apache Kafka under load while brokers on both sides are killed, compares the two, and moves producers and
# groups of Java, librdkafka and franz-go over. Then mirrors a Kafka 2.1 with messages of formats 0 and 1.
# usage: run.sh FOLDER [short|full] [PART…]
# FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`. `short`, the default, has one Kafka broker and 60,000
# records; `full` has three and 2 million. The parts are `move` and `oldest`.
# Needs a JDK with mvn, python3 with venv, and Go. Downloads into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
command -v go >/dev/null || { echo "skipped: no go on the PATH"; exit 77; }
work=$SUITES_DIR/mirror
mkdir -p "$work"
oldest=$("$here/../java/kafka" libs "$here/oldest-pom.xml")
(cd "$here" && GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw go build -o "$work/client" .)
exec "$top/tests/harness/python" "$here/suite.py" "$binaries" "$work/client" "$oldest" "${@:2}"
