#!/usr/bin/env bash
# `ottla sql` with the real DuckDB: its results against those of plain Python.
# usage: run.sh FOLDER [CHECK...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
environment=$(venv sql duckdb-cli==2.0.1)
use_broker "${1:-}"
PATH=$environment/bin:$PATH python3 "$here/checks.py" "$ottla" "$address" "$scratch" "${@:2}"
