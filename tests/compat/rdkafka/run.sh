#!/usr/bin/env bash
# The tests of the crate rdkafka 0.39.0 (Rust's client on librdkafka), each in its own process, against a broker that this
# script starts. The tests expect broker ID 0.
# usage: run.sh FOLDER [NAME]     NAME: run only tests whose names contain this text
# Builds the crate once, in $SUITES_DIR (default: target/suites). Needs make, a C compiler and the headers of zlib.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
only=${2:-}
work=$SUITES_DIR/rdkafka

copy_crate() {
    local source copy=$work/crate.new
    source=$(crate_source rdkafka 0.39.0) && mkdir -p "$work" && rm -rf "$copy" && cp -r "$source" "$copy" || return
    chmod -R u+w "$copy" && echo '[workspace]' >>"$copy/Cargo.toml" || return
    # Some tests use a fixed address or port.
    patch_with_sed 's/"bootstrap.servers", "localhost"/"bootstrap.servers", std::env::var("KAFKA_HOST").unwrap()/' \
        "$copy"/tests/*.rs || return
    patch_with_sed 's/, 9092)/, std::env::var("KAFKA_PORT").unwrap().parse::<i32>().unwrap())/' \
        "$copy/tests/test_metadata.rs" || return
    # Two need a client that reaches no broker. They get one without an address, in place of one that may be someone's.
    patch_with_sed 's/"localhost:47021"/""/' "$copy/tests/test_high_producers.rs" || return
    patch_with_sed 's/"noexist"/""/' "$copy/tests/test_admin.rs" || return
    mv "$copy" "$work/crate"
}

[ -d "$work/crate" ] || copy_crate || exit 1
cd "$work/crate" || exit 1
# The crate always optimizes librdkafka, which takes most of this suite's time. The last -O counts.
printf '#!/bin/sh\nexec cc "$@" -O0 -g0\n' >"$work/cc" && chmod +x "$work/cc"
CC=$work/cc CARGO_TARGET_DIR=$work/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
    nice cargo test --no-run --tests >"$work/build" 2>&1 || { tail -30 "$work/build"; exit 1; }

use_broker "$binaries" --config num.partitions=3 --config node.id=0
export KAFKA_HOST=$address KAFKA_PORT=${address##*:} RUST_LOG=off

# It expects the creation of a topic to take over 100 ms, so the disk's speed decides its result.
left_out=test_low_producers::test_base_producer_timeout

passed=0 wrong=0
for program in $(sed -n 's/.*Executable tests\/test_.*(\(.*\))/\1/p' "$work/build"); do
    file=$(basename "$program" | sed 's/-[0-9a-f]*$//')
    for entry in $("$program" --list 2>/dev/null | sed -n 's/: test$//p'); do
        case "$file::$entry" in "$left_out") continue ;; *"$only"*) ;; *) continue ;; esac
        code=0
        timeout 120 "$program" --exact "$entry" >"$scratch/out" 2>&1 || code=$?
        if [ "$code" = 0 ]; then
            passed=$((passed + 1))
        else
            echo "FAILED ($code): $file::$entry"
            tail -25 "$scratch/out" | sed 's/^/    /'
            wrong=$((wrong + 1))
        fi
    done
done
echo "rdkafka: $passed passed, $wrong failed, left out: $left_out"
[ "$wrong" = 0 ] && [ "$passed" != 0 ]
