#!/usr/bin/env bash
# zkCli's commands against a server; what it prints must be what it prints with Apache ZooKeeper, but for
# times and ids.
# usage: run.sh FOLDER      RECORD=1 asks an Apache ZooKeeper instead, and writes *.expected
# A server in $COORDINATORS must be a fresh one, with SASLAuthenticationProvider in its zoo.cfg.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../harness/suite.sh"
zookeeper=$here/../zookeeper
provider=authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
use_coordinators "${1:-}" 1 "$provider"
work=$scratch

"$zookeeper" fetch >/dev/null || exit $?
jars=$("$zookeeper" libs "$here/../server-pom.xml")
javac -d "$work" -cp "$jars/*" "$here/Transcript.java" || exit 1

transcript() { # SCRIPT
    TZ=UTC timeout 120 java -XX:TieredStopAtLevel=1 -Dlogback.configurationFile="$here/../logback-client.xml" \
        -cp "$work:$jars/*" Transcript "$1" "$here/$2.txt" | python3 "$here/normalize.py"
}

if [ -n "${RECORD:-}" ]; then
    trap 'end_coordinators "$zookeeper" stop "$work/server"' EXIT
    unset SERVER_COMMAND
    # A ZooKeeper has no TTL nodes unless it is told to; ours always has.
    export ZOOKEEPER_FLAGS="-Dzookeeper.extendedTypesEnabled=true -Dzookeeper.$provider"
    server=$("$zookeeper" start 1 "$work/server") || exit 1
    for script in "$here"/*.txt; do
        transcript "$server" "$(basename "$script" .txt)" >"${script%.txt}.expected"
    done
    exit
fi
passed=0 failed=0
for script in "$here"/*.txt; do
    name=$(basename "$script" .txt)
    transcript "$address" "$name" >"$work/$name.got"
    if diff -u "${script%.txt}.expected" "$work/$name.got" >"$work/diff"; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        echo "FAILED $name:"
        head -60 "$work/diff"
    fi
done
echo "zkCli: $passed passed, $failed failed"
[ "$failed" = 0 ]
