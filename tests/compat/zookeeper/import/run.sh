#!/usr/bin/env bash
# `ottla coordinator import` from an Apache ZooKeeper that is started for it, into a coordinator that is
# started, too: nodes, data, access lists and what else applications depend on must be the same. Then from the
# only one of three ZooKeepers that is left, which lets clients read. Needs a JDK, and mvn the first time.
# usage: run.sh FOLDER
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../harness/suite.sh"
use_binaries "${1:-}"
export SERVER_COMMAND="$binaries/ottla-coordinator serve --zoo-cfg"
zookeeper=$here/../zookeeper python=$top/tests/harness/python
work=$(mktemp -d)
trap '"$zookeeper" stop "$work/from"; "$zookeeper" stop "$work/to"; "$zookeeper" stop "$work/three"; "$zookeeper" stop "$work/new"; rm -rf "$work"' EXIT

# The one who may do everything is super:secret on both.
super=-Dzookeeper.DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=
from=$(env -u SERVER_COMMAND ZOOKEEPER_FLAGS="$super -Dzookeeper.extendedTypesEnabled=true" \
    "$zookeeper" start 1 "$work/from" | tail -n 1) || exit $?
to=$(ZOOKEEPER_FLAGS=$super "$zookeeper" start 1 "$work/to" | tail -n 1) || exit $?
timeout 120 "$python" "$here/check.py" "$ottla" "$from" "$to" || exit
"$zookeeper" stop "$work/from"

three=$(env -u SERVER_COMMAND ZOOKEEPER_FLAGS="-Dreadonlymode.enabled=true" \
    "$zookeeper" start 3 "$work/three" localSessionsEnabled=true | tail -n 1) || exit $?
"$zookeeper" cli "$three" create /survives here >/dev/null || exit
for id in 1 2; do kill -9 "$(cat "$work/three/$id/pid")"; done
survivor=${three##*,}
for _ in $(seq 300); do
    [[ $("$zookeeper" word "$survivor" srvr) == *"Mode: read-only"* ]] && break
    sleep 0.2
done
new=$("$zookeeper" start 1 "$work/new" | tail -n 1) || exit $?
timeout 120 "$python" "$here/check.py" "$ottla" "$three" "$new" survivor
