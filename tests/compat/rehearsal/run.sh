#!/usr/bin/env bash
# Moves a small company from Apache Kafka to Ottla, with no other steps than those of the manual. Both clusters have TLS, SCRAM and
# ACLs. Kafka Connect feeds a word count of Kafka Streams with exactly_once_v2, and writes its results to a file; two more
# applications exchange Avro records. At the end Kafka is locked and stopped, and each result must be there exactly once.
# usage: run.sh FOLDER
# Needs a JDK (17 or later) with mvn, and python3 with venv. Downloads into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
kafka=$here/../java/kafka
"$kafka" fetch >/dev/null
connect=$("$kafka" libs "$here/../connect/pom.xml")
streams=$("$kafka" libs "$here/../exactly_once/streams-pom.xml")
environment=$(venv rehearsal 'confluent-kafka[avro]==2.16.1')
PYTHONPATH=$top/tests/harness exec "$environment/bin/python" "$here/rehearsal.py" "$ottla" "$connect" "$streams"
