#!/usr/bin/env bash
# Starts three brokers and three coordinators on 127.0.0.1 to 127.0.0.3 as `ottla secure init` says. Lists what each of
# their ports tells an anonymous client, then replaces certificates and changes a user's rights under load.
# usage: run.sh FOLDER     FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`
# Installs confluent-kafka into $SUITES_DIR (default: target/suites). Needs Linux, and python3 with venv and pip.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
exec "$top/tests/harness/python" "$here/secure_cluster.py" "$binaries"
