#!/usr/bin/env bash
# Ottla on other platforms than this one.
# usage: platforms.sh macos [FLAG…]   checks that the programs compile for Apple silicon; the flags go to cargo check
#        platforms.sh arm             builds ottla for ARM Linux, and produces and consumes with kcat under qemu
# Needs Rust's library for the target, or rustup to install one. arm installs its other tools with apt-get.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
cd "$top"
export CARGO_TARGET_DIR=$SUITES_DIR/platforms/target

use_rust_for() { # TARGET
    [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1"
}

macos() { # FLAG...
    local target=aarch64-apple-darwin library skipped=()
    use_rust_for $target
    # Apple's headers are not here, so the C libraries are left out. A check links nothing.
    for library in $(cargo metadata --locked --format-version 1 --filter-platform $target |
        grep -o '"links":"[^"]*"' | cut -d'"' -f4); do
        skipped+=(--config "target.$target.$library.rustc-link-lib=[]")
    done
    RUSTFLAGS="-D warnings" cargo check --quiet --locked --target $target "${skipped[@]}" "$@"
    echo "compiles for $target"
}

arm() {
    local target=aarch64-unknown-linux-gnu
    debian_packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user kcat
    use_rust_for $target
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc cargo build --quiet --locked --target $target -p ottla
    local folder=$CARGO_TARGET_DIR/emulated codec
    mkdir -p "$folder"
    printf '#!/usr/bin/env bash\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu %q "$@"\n' \
        "$CARGO_TARGET_DIR/$target/debug/ottla" >"$folder/ottla"
    chmod +x "$folder/ottla"
    use_broker "$folder"
    seq 10000 >"$scratch/sent"
    for codec in none gzip snappy lz4 zstd; do
        "$ottla" topics create "$codec" -b "$address"
        kcat -b "$address" -P -t "$codec" -z "$codec" -X acks=all <"$scratch/sent"
        kcat -b "$address" -C -t "$codec" -e -q -X check.crcs=true | cmp - "$scratch/sent"
        "$ottla" consume "$codec" --from-beginning -n 10000 -b "$address" | cmp - "$scratch/sent"
    done
    echo "produced and consumed on $target"
}

case "${1:-}" in
macos | arm) "$@" ;;
*) sed -n '2,5s/^# //p' "$0" >&2 && exit 2 ;;
esac
