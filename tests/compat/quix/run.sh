#!/usr/bin/env bash
# A word count with Quix Streams, at least once.
# usage: run.sh FOLDER
# Installs Quix Streams from PyPI into $SUITES_DIR (default: target/suites). Needs python3 with venv and pip.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
environment=$(venv quix quixstreams)
use_broker "${1:-}"
timeout 240 "$environment/bin/python" "$here/word_count.py" "$address"
