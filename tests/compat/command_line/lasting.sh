#!/usr/bin/env bash
# Commands without an end, behind slow programs and while servers are away.
# usage: lasting.sh FOLDER [CHECK...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
PYTHONPATH=$top/tests/harness exec python3 "$here/lasting.py" "$ottla" "${@:2}"
