#!/usr/bin/env bash
# Confluent's Python and JavaScript clients and franz-go's pkg/sr use the schema registry of `ottla dev`.
# usage: run.sh FOLDER [CLIENT…]        CLIENT: python, javascript or go; by default all
# These need python3 with venv, node with npm, or Go, and download into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
work=$SUITES_DIR/schema_registry
clients=("${@:2}")
[ ${#clients[@]} -gt 0 ] || clients=(python javascript go)
for client in "${clients[@]}"; do
    case $client in
    python) continue ;;
    javascript) tool=npm ;;
    go) tool=go ;;
    *) echo "unknown client $client: there are python, javascript and go" >&2 && exit 2 ;;
    esac
    command -v $tool >/dev/null || { echo "skipped: no $tool on the PATH"; exit 77; }
done
unset BROKER
use_broker "${1:-}"
registry=$(dev_address "$scratch/dev" registry)
mkdir -p "$work"

run_python() {
    local environment json_level=payload
    # Only a build without that feature has this advice.
    if grep -q 'features json-payloads' "$ottla"; then json_level=id; fi
    environment=$(venv schema_registry 'confluent-kafka[avro,protobuf,json]==2.16.1') &&
        timeout 240 "$environment/bin/python" "$here/serializers.py" "$address" "$registry" "$json_level"
}

run_javascript() {
    local modules
    modules=$(node_modules "$here") && NODE_PATH=$modules timeout 240 node "$here/serializers.js" "$registry"
}

run_go() {
    # The cache is that of the suite `go`, which builds the same parts of the standard library.
    (cd "$here" && GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw nice go build -o "$work/sr" .) &&
        timeout 240 "$work/sr" "$registry"
}

failed=0
for client in "${clients[@]}"; do
    "run_$client" || { echo "failed: $client"; failed=$((failed + 1)); }
done
echo "schema registry: $((${#clients[@]} - failed)) passed, $failed failed"
[ "$failed" = 0 ]
