#!/usr/bin/env bash
# Follows docs/migrate/redpanda.md against a stand-in: an Ottla behind a proxy that offers only Redpanda's API versions and has a cluster ID of
# its form. The topic `_schemas` gets records as Redpanda writes them. Redpanda itself does not run here.
# usage: run.sh FOLDER [24.3|2026]...
# Needs python3 with venv.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
[ $# -gt 0 ] || set -- 24.3 2026
exec "$top/tests/harness/python" "$here/move.py" "$ottla" "$@"
