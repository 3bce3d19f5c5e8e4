#!/usr/bin/env bash
# The command line as people use it: in pipes, on a terminal, with profiles, and while a broker is down or hangs.
# usage: run.sh FOLDER [CHECK...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
PYTHONPATH=$top/tests/harness exec python3 "$here/checks.py" "$ottla" "${@:2}"
