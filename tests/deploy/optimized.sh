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
faults=$top/tests/faults
"$faults/crashes.py" kill --ottla "$work/bin/ottla" --seed "$seed" --rounds 20
"$faults/crashes.py" power --ottla "$work/bin/ottla" --seed "$seed" --rounds 10
"$faults/brokers.py" --binaries "$work/bin" --seed "$seed" --rounds 1 --outage 12 --busy --cells leader zombie power-all \
    slow-disk disk-full transactions-leader
"$faults/bad_week.py" --binaries "$work/bin" --seed "$seed" --sample 4 --resume-within 60
"$faults/replica_files.py" --binaries "$work/bin" --seed "$seed" --rounds 40 --patience 60
