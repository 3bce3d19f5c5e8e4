#!/usr/bin/env bash
# Python's confluent-kafka (newest librdkafka).
# usage: run.sh FOLDER [PART]        Writes and reads a million records with all codecs (RECORDS: another number), then
#                                    tests transactions. PART runs only `transactions`, or only `roundtrip`, which
#                                    tests consumer groups of both protocols
# Installs confluent-kafka into $SUITES_DIR (default: target/suites). Needs python3 with venv and pip.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_broker "${1:-}"
python=$top/tests/harness/python
if [ "${2:-}" = roundtrip ]; then
  for protocol in classic consumer; do
    timeout 120 "$python" "$here/roundtrip.py" "$address" "$protocol"
  done
  echo "confluent-kafka groups: 2 passed, 0 failed"
  exit
fi
if [ "${2:-}" != transactions ]; then
  "$python" "$here/exchange.py" "$address" "${RECORDS:-1000000}"
fi
timeout 120 "$python" "$here/transactions.py" "$address"
echo "confluent-kafka transactions: 1 passed, 0 failed"
