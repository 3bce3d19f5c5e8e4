#!/usr/bin/env bash
# The tests of the crate tokio-zookeeper 0.4.0. They name a fixed address, which is replaced in a copy of its source.
# usage: run.sh FOLDER
set -uo pipefail
. "$(dirname "$0")/../../../harness/suite.sh"
work=$SUITES_DIR/tokio_zookeeper
source=$(crate_source tokio-zookeeper 0.4.0) || exit 1
use_coordinators "${1:-}" 1

rm -rf "$work/crate/src"
mkdir -p "$work/crate"
cp -r "$source"/{Cargo.toml,src} "$work/crate"
cp "$(dirname "$0")/crate.lock" "$work/crate/Cargo.lock"
chmod -R u+w "$work/crate"
echo '[workspace]' >>"$work/crate/Cargo.toml"
mapfile -t files < <(find "$work/crate/src" -name '*.rs')
[ "$address" = 127.0.0.1:2181 ] || patch_with_sed "s/127\.0\.0\.1:2181/$address/g" "${files[@]}" || exit 1
cd "$work/crate" || exit 1
export CARGO_TARGET_DIR=$work/target
cargo test --locked --lib --quiet --no-run || exit 1
timeout 300 cargo test --locked --lib --quiet -- --test-threads=2 >"$work/out" 2>&1
status=$?
[ $status = 0 ] || tail -40 "$work/out"
grep '^test result' "$work/out" || exit 1
grep -q 'ok. 7 passed; 0 failed' "$work/out"
