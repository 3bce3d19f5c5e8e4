#!/usr/bin/env bash
# Kafka's own Java programs with exactly-once semantics, on three brokers, while the programs and the brokers are killed:
#   copier    TransactionalMessageCopier: the output equals the input
#   connect   Kafka Connect's file source with exactly.once.source.support=enabled: each line arrives once
#   streams   StreamsSmokeTest with exactly_once_v2, checked by its own driver; in a classic or a streams group
#   standby   a word count in a streams group, whose standby tasks take over without rebuilding their state
# usage: run.sh FOLDER                       short forms of all
#        run.sh FOLDER PROGRAM [OPTION…]     one program for longer; PROGRAM --help lists the options. By default
#                                            `streams` kills every 20 s for 10 minutes, `connect` copies 100000 lines
# $OTTLA_FIRST_SEED sets the seed of the random choices.
# FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`.
# Downloads the programs from Maven Central into $SUITES_DIR (default: target/suites). Needs a JDK (17 or later) and mvn.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
kafka=$here/../java/kafka

jars_of() { # PROGRAM
    case "$1" in
    copier) "$kafka" fetch >/dev/null && echo "${OTTLA_JAVA_LIBS:-$SUITES_DIR/java}/tools" ;;
    connect) "$kafka" libs "$here/../connect/pom.xml" ;;
    streams | standby) "$kafka" libs "$here/streams-pom.xml" ;;
    *) echo "unknown program: $1 (expected copier, connect, streams or standby)" >&2; exit 2 ;;
    esac
}

run() { # PROGRAM [OPTION…]
    local jars seed=()
    [[ $1 = standby || -z ${OTTLA_FIRST_SEED:-} ]] || seed=(--seed "$OTTLA_FIRST_SEED")
    jars=$(jars_of "$1") || exit $?
    "$here/$1.py" "$binaries" "$jars/*" "${seed[@]}" "${@:2}"
}

if [ $# -gt 1 ]; then
    run "${@:2}"
    exit
fi
failed=0
run copier --records 1000 --kills 4 || failed=$((failed + 1))
run connect --lines 20000 --kills 1 || failed=$((failed + 1))
run streams --seconds 15 --every 6 --keys 10 --records 100 --partitions 1 || failed=$((failed + 1))
run streams --seconds 15 --every 6 --keys 10 --records 100 --partitions 1 --protocol streams || failed=$((failed + 1))
run standby || failed=$((failed + 1))
echo "exactly once: $((5 - failed)) passed, $failed failed"
[ "$failed" = 0 ]
