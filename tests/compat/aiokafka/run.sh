#!/usr/bin/env bash
# Python's aiokafka copies a topic in transactions.
# usage: run.sh FOLDER
# Installs aiokafka from PyPI into $SUITES_DIR (default: target/suites). Needs python3 with venv and pip.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
environment=$(venv aiokafka aiokafka)
use_broker "${1:-}"
if timeout 120 "$environment/bin/python" "$here/transactions.py" "$address"; then
    echo "aiokafka: 1 passed, 0 failed"
else
    echo "aiokafka: 0 passed, 1 failed"
    exit 1
fi
