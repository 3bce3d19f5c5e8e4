#!/usr/bin/env bash
# Runs the examples of docs/examples as a user does, and compares what they print with their expected.txt.
# usage: run.sh FOLDER [EXAMPLE…]
# The slow ones, iceberg and flink-gateway, run only when they are named.
# Needs python3 with venv, Go, a JDK (17 or later) and mvn. Downloads and builds in $SUITES_DIR (default: target/suites).
set -uo pipefail
. "$(dirname "$0")/../../harness/suite.sh"
use_binaries "${1:-}"
shift
cd "$top/docs/examples" || exit
shopt -s extglob
[ $# != 0 ] || set -- !(iceberg)/run.sh
export LC_ALL=C OTTLA=$ottla EXAMPLES_BUILD=$SUITES_DIR/examples
# The suite `go` builds the same version of franz-go.
export GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw
said=$(mktemp -d)
trap 'rm -rf "$said"' EXIT

printed_as_expected() { # EXAMPLE
    case $1 in
    flink-gateway) ;; # gateway.py has checked it.
    junit) grep 'Tests run: 1, Failures: 0, Errors: 0, Skipped: 0$' "$said/out" ;;
    *) diff "$1/expected.txt" "$said/out" ;;
    esac >"$said/difference"
}

failed=0
for example in "${@%/run.sh}"; do
    : >"$said/difference"
    program=$example/run.sh
    [ "$example" != flink-gateway ] || program=$top/tests/compat/examples/gateway.py
    if "$program" >"$said/out" 2>"$said/err" && printed_as_expected "$example"; then
        echo "passed $example"
    else
        cat "$said/err" "$said/out" "$said/difference"
        echo "FAILED $example"
        failed=$((failed + 1))
    fi
done
echo "examples: $(($# - failed)) passed, $failed failed"
[ "$failed" = 0 ]
