#!/usr/bin/env bash
# `ottla-coordinator serve --zoo-cfg` on the data of an Apache ZooKeeper that is started for it, filled, and
# killed: the tree must be the same with all stats, sessions go on, and ZooKeeper's files stay as they are.
# Once for each way in which ZooKeeper writes snapshots. Needs a JDK, and mvn the first time.
# usage: run.sh FOLDER
#        FIXTURE=FOLDER run.sh     only writes the files of a small ZooKeeper there, for tests
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../harness/suite.sh"
zookeeper=$here/../zookeeper python=$top/tests/harness/python
work=$(mktemp -d)
trap '"$zookeeper" stop "$work/plain"; "$zookeeper" stop "$work/gz"; "$zookeeper" stop "$work/snappy"; rm -rf "$work"' EXIT

# The one who may do everything is super:secret. Logs are reserved in steps of 16 KiB, so that they are small.
flags="-Dzookeeper.DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4="
flags+=" -Dzookeeper.extendedTypesEnabled=true -Dzookeeper.preAllocSize=16"

fill() { # MODE SNAP_COUNT
    local address
    address=$(env -u SERVER_COMMAND ZOOKEEPER_FLAGS="$flags -Dzookeeper.snapshot.compression.method=${1#plain}" \
        "$zookeeper" start 1 "$work/$1" snapCount="$2" | tail -n 1) || return
    # Which the Python client cannot make.
    "$zookeeper" cli "$address" create -c /container >/dev/null || return
    "$zookeeper" cli "$address" create -t 3600000 /ttl >/dev/null || return
    "$python" "$here/check.py" fill "$address" "$work/$1.json" || return
    # As a power switch would.
    kill -9 "$(cat "$work/$1/1/pid")"
    while kill -0 "$(cat "$work/$1/1/pid")" 2>/dev/null; do sleep 0.1; done
}

if [ -n "${FIXTURE:-}" ]; then
    fill plain 40 || exit
    mkdir -p "$FIXTURE"
    cp "$work/plain/1/data/version-2"/{snapshot,log}.* "$work/plain.json" "$FIXTURE"
    exit
fi
use_binaries "${1:-}"
export SERVER_COMMAND="$binaries/ottla-coordinator serve --zoo-cfg"
failed=0
for mode in plain gz snappy; do
    fill "$mode" 40 || exit
    [ "$mode" = plain ] || ls "$work/$mode/1/data/version-2"/snapshot.*."$mode" >/dev/null || exit
    (cd "$work/$mode/1/data/version-2" && sha256sum ./*) >"$work/before"
    # Sessions end while their clients are away, but not before the comparison.
    ZOOKEEPER_FLAGS=$flags "$zookeeper" restart "$work/$mode" 1 || exit
    address=127.0.0.1:$(sed -n 's/^clientPort=//p' "$work/$mode/1/zoo.cfg")
    "$python" "$here/check.py" compare "$address" "$work/$mode.json" || failed=1
    (cd "$work/$mode/1/data/version-2" && sha256sum ./*) | diff "$work/before" - || {
        echo "FAILED: ZooKeeper's own files have changed"
        failed=1
    }
done
exit $failed
