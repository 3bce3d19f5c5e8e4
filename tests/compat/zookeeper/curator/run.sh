#!/usr/bin/env bash
# Apache Curator's framework and recipes.
# usage: run.sh FOLDER
# An Apache ZooKeeper passes too, if it runs with -Dzookeeper.extendedTypesEnabled=true.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../harness/suite.sh"
jars=$("$here/../zookeeper" libs "$here/../curator-pom.xml") || exit $?
use_coordinators "${1:-}" 1
javac -d "$scratch" -cp "$jars/*" "$here/CuratorCheck.java" || exit 1
timeout 240 java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$scratch:$jars/*" CuratorCheck "$address"
