#!/usr/bin/env bash
# Installs the newest commit with `cargo install --git`, outside of the checkout, and follows the tutorial with it.
# usage: install.sh
# Compiles all of Ottla, in a temporary folder.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
# Like a user's cargo, it has no settings of this checkout or of the runner.
env -u CARGO_TARGET_DIR -u CARGO_INCREMENTAL \
    cargo install --quiet --locked --git "file://$top" --rev "$(git -C "$top" rev-parse HEAD)" --root "$work" ottla
bin/ottla --version
"$top/tests/manual/pages.py" bin docs/start/tutorial.md
