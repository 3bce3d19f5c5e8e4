#!/usr/bin/env bash
# Tiered storage and restores against a real MinIO. Needs a build with the feature s3, micromamba and a JDK.
# usage: run.sh FOLDER [access] [faults] [restore] [late] [kafka] [full] [--rounds N]     (default: the first four; full needs root)
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
exec "$top/tests/harness/python" "$here/suite.py" "$ottla" "${@:2}"
