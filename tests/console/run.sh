#!/usr/bin/env bash
# Tests the console in Chromium, with Playwright and axe-core.
# usage: run.sh FOLDER [pages|tasks|changes|records|safety|login|proxy|sso|kafka|connect|connect-workers]...
#        run.sh FOLDER keycloak           sso with Keycloak, which needs a JDK (17 or later) with mvn
#        run.sh FOLDER screenshots DIR    every page of `ottla dev --demo`, at three widths and in both themes
# Needs chromium on the PATH (or $CHROMIUM), and node and npm, which downloads the rest into $SUITES_DIR.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../harness/suite.sh"
use_binaries "${1:-}"
shift
command -v npm >/dev/null || { echo "skipped: no npm on the PATH"; exit 77; }
CHROMIUM=${CHROMIUM:-$(command -v chromium)} || { echo "skipped: no chromium on the PATH"; exit 77; }
NODE_PATH=$(node_modules "$here")
export CHROMIUM NODE_PATH PATH=$binaries:$PATH OTTLA_COMMAND_CONFIG=
[ "${1:-}" != screenshots ] || exec node "$here/screenshots.js" "${@:2}"
if [ "${1:-}" = keycloak ]; then
    command -v mvn >/dev/null || { echo "skipped: no mvn on the PATH"; exit 77; }
    version=26.7.3
    export KEYCLOAK_ARCHIVE=$SUITES_DIR/keycloak/keycloak-quarkus-dist-$version.tar.gz
    [ -f "$KEYCLOAK_ARCHIVE" ] || mvn -q -B dependency:copy -DoutputDirectory="$SUITES_DIR/keycloak" \
        -Dartifact="org.keycloak:keycloak-quarkus-dist:$version:tar.gz"
    set -- sso
fi
[ $# -gt 0 ] || set -- pages tasks changes records safety login proxy sso kafka connect connect-workers
status=0
for part in "$@"; do node --test-reporter=spec "$here/$part.js" || status=1; done
exit $status
