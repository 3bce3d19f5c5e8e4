#!/usr/bin/env bash
# Logins with Kerberos, with a real KDC on the loopback interface. kazoo's tests of it run in ../kazoo.
# usage: run.sh FOLDER [CHECK…]                  clients of brokers and coordinators, refusals and messages (logins.py)
#        run.sh FOLDER move [kraft|zookeeper]…   a real Kafka with Kerberos is mirrored and adopted (move.py)
# The checks java and sarama run only when they are named. They need a JDK with mvn, or Go.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
[[ " $* " != *" sarama "* ]] || command -v go >/dev/null || { echo "skipped: no go on the PATH"; exit 77; }
. "$here/packages.sh"
environment=$(venv kerberos gssapi kafka-python)
script=logins.py
if [ "${1:-}" = move ]; then script=move.py && shift; fi
PYTHONPATH=$top/tests/harness exec "$environment/bin/python" "$here/$script" "$ottla" "$@"
