#!/usr/bin/env bash
# Builds the files of a release from built programs, and uses them outside of the checkout.
# usage: release.sh FOLDER      FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`
# Needs dpkg-deb; exits with 77 without.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
use_binaries "${1:-}"
command -v dpkg-deb >/dev/null || { echo "skipped: needs dpkg-deb"; exit 77; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
passed=0
check() { # WHAT COMMAND…
    "${@:2}" >said 2>&1 || { echo "FAILED: $1"; tail -n 30 said; exit 1; }
    passed=$((passed + 1))
}
release() { "$top/deploy/release" --binaries "$binaries" --out release; }
is_refused() { ! release 2>refusal && grep 'is not empty' refusal; }
sums_match() { (cd release && sha256sum --check --strict SHA256SUMS && [ "$(wc -l <SHA256SUMS)" = 6 ]); }
# The messages of panics name the source files of the crates that were really linked.
linked_crates_are_listed() {
    grep -aohE 'registry/src/[^/]+/[A-Za-z0-9_-]+-[0-9]+\.[0-9]+\.[0-9]+[^/]*/' archive/bin/* | cut -d/ -f4 | sort -u >linked
    sed -n 's/^\([^ ]*\) \([0-9][^ ]*\): .*/\1-\2/p' "$licenses" | sort -u >listed
    grep -q '^tokio-' linked && ! comm -23 linked listed | grep .
}
image_has_its_files() {
    local file=archive/share/ottla/container/Containerfile
    [ "$(grep -c ^FROM $file) $(grep -c ^COPY $file)" = "1 3" ] &&
        awk '/^COPY/ { for (n = 2; n < NF; n++) print "archive/" $n }' $file | xargs ls
}
symbols_fit() {
    local program address
    tar -xzf release/ottla-symbols-*.tgz || return
    for program in ottla ottla-broker ottla-coordinator; do
        address=$(nm "symbols/$program.debug" | awk '$3 == "main" { print $1 }')
        [ "$(addr2line -fe "archive/bin/$program" "$address" | head -n 1)" != main ] || return
        readelf --string-dump .gnu_debuglink "archive/bin/$program" | grep -F "$program.debug" || return
        [ "$(nm "$binaries/$program" | awk '$3 == "main" { print $1 }')" = "${address:-none}" ] || return
    done
}
lacks() { ! grep "$@"; }

check "the release is built" release
check "the checksums cover six files, and match" sums_match
check "an earlier release is not overwritten" is_refused
mkdir archive
tar -xzf release/ottla-*-linux-*.tar.gz -C archive --strip-components 1
dpkg-deb --extract release/ottla_*.deb package
tar -xzf release/ottla-chart-*.tgz
licenses=release/THIRD-PARTY-LICENSES.txt
check "the archive and the package have the same files" diff -r archive package/usr
check "they have the licences" cmp "$licenses" archive/share/doc/ottla/THIRD-PARTY-LICENSES.txt
python3 -m zipfile -e release/ottla-*.whl wheel
check "the wheel has the archive's binary" cmp wheel/ottla/bin/ottla archive/bin/ottla
check "the wheel has the licences" cmp "$licenses" wheel/ottla-*.dist-info/licenses/THIRD-PARTY-LICENSES.txt
check "every linked crate is listed" linked_crates_are_listed
check "the licence of a bundled C library is there" grep -E '^zstd-sys .*, zstd/LICENSE$' "$licenses"
check "crates of the tests are not listed" lacks '^proptest ' "$licenses"
check "the chart has its alerts" cmp ottla/files/monitoring/alerts.yml "$top/deploy/monitoring/alerts.yml"
check "the archive has the chart's make-secrets" test -x archive/share/ottla/kubernetes/make-secrets
check "the archive has all that its Containerfile copies" image_has_its_files
check "the binaries are stripped, and their symbols are beside them" symbols_fit
check "the archive has the tutorial" test -s archive/share/doc/ottla/docs/start/tutorial.md
check "the archive's programs run the manual's cluster" "$top/tests/manual/pages.py" archive/bin docs/operate/cluster.md
echo "release: $passed passed, 0 failed"
