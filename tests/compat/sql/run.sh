#!/usr/bin/env bash
# `ottla sql` with the real DuckDB: its results against those of plain Python, and the manual's examples.
# usage: run.sh FOLDER [CHECK...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
environment=$(venv sql duckdb-cli==2.0.1)
use_broker "${1:-}"
export PATH=$environment/bin:$PATH
python3 "$here/checks.py" "$ottla" "$address" "$scratch" "${@:2}"
if [ $# -le 1 ]; then
    python3 "$here/random_topics.py" "$ottla" "$address"
    PYTHONPATH=$top/tests/harness python3 "$here/manual_examples.py" "$ottla" "$top/docs/develop/sql.md"
fi
