#!/usr/bin/env bash
# franz-go produces, consumes in groups of both protocols, and copies a topic in transactions.
# usage: run.sh FOLDER [TEST]        TEST: runs this test of franz-go's own instead, for example TestTxnEtl, with 50,000
#                                    records (RECORDS: another number)
# Needs Go, which downloads and builds in $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
work=$SUITES_DIR/go
command -v go >/dev/null || { echo "skipped: no go on the PATH"; exit 77; }
mkdir -p "$work"
use_broker "${1:-}"
export GOPATH=$work/path GOCACHE=$work/cache GOFLAGS=-modcacherw
if [ -n "${2:-}" ]; then
    source=$(cd "$here" && go mod download all && go list -m -f '{{.Dir}}' github.com/twmb/franz-go)
    KGO_SEEDS=$address KGO_TEST_RF=1 KGO_TEST_RECORDS=${RECORDS:-50000} \
        go test -C "$source" -count 1 -timeout 10m -run "^$2\$" ./pkg/kgo
    exit
fi
(cd "$here" && nice go build -o "$work/compat" .)
failed=0
for part in classic consumer transactions; do
    timeout 120 "$work/compat" "$address" "$part" || failed=$((failed + 1))
done
echo "franz-go: $((3 - failed)) passed, $failed failed"
[ "$failed" = 0 ]
