#!/usr/bin/env bash
# Builds the release with profile-guided optimization, and runs the fault suites on its programs.
# usage: optimized.sh FOLDER SEED      FOLDER has the fault suites' own programs, and `ottla`
# Needs dpkg-deb and micromamba; exits with 77 without.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
use_binaries "${1:-}"
seed=${2:?usage: optimized.sh FOLDER SEED}
if ! command -v dpkg-deb >/dev/null || ! command -v micromamba >/dev/null; then
    echo "skipped: needs dpkg-deb and micromamba"
    exit 77
fi
export LLVM_PROFDATA=$SUITES_DIR/llvm/bin/llvm-profdata
[ -x "$LLVM_PROFDATA" ] || micromamba create -qy -p "$SUITES_DIR/llvm" -c conda-forge llvm-tools=22.1.2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
CARGO_INCREMENTAL=0 CARGO_TERM_QUIET=true "$top/deploy/release" --out "$work/release"
tar -xzf "$work"/release/ottla-[0-9]*-linux-*.tar.gz -C "$work" --strip-components 1
for program in ottla ottla-broker ottla-coordinator; do
    sections=$(readelf --wide --sections "$work/bin/$program")
    [[ $sections != *__llvm_prf* ]] || { echo "FAILED: $program is instrumented"; exit 1; }
    # Only the linker of x86-64 keeps this section apart.
    [[ $sections == *.text.hot* || $(uname -m) != x86_64 ]] || { echo "FAILED: $program has no hot code"; exit 1; }
done

cp "$binaries"/{replication-load,check-history} "$work/bin"
status=0
run_suite() { # SCRIPT ARGUMENT...      One that is skipped does not keep the others from running.
    "$top/tests/faults/$1" "${@:2}" --seed "$seed" || { status=$? && [ "$status" = 77 ]; } || exit "$status"
}
run_suite crashes.py kill --ottla "$work/bin/ottla" --rounds 20
run_suite crashes.py power --ottla "$work/bin/ottla" --rounds 10
run_suite group_crashes.py --ottla "$work/bin/ottla" --rounds 5
run_suite brokers.py --binaries "$work/bin" --rounds 1 --outage 12 --busy --cells leader zombie power-all slow-disk \
    disk-full transactions-leader
run_suite bad_week.py --binaries "$work/bin" --sample 4 --resume-within 60
run_suite replica_files.py --binaries "$work/bin" --rounds 40 --patience 60
exit "$status"
