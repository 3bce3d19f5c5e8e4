#!/usr/bin/env bash
# Checks the Kubernetes manifests against Kubernetes' schemas, and the compose file with "docker compose config".
# Neither needs an engine, and neither runs a container.
# usage: manifests.sh FOLDER      FOLDER has `ottla`
# Installs kubernetes-validate into $SUITES_DIR (default: target/suites). Needs python3 with venv, and Docker Compose 2
# or micromamba, which installs it there.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
use_binaries "${1:-}"
PATH=$binaries:$PATH
environment=$(venv manifests kubernetes-validate)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$top/deploy/kubernetes/make-secrets" --new test "$work/secure" >"$work/secrets.yaml"
"$environment/bin/kubernetes-validate" --strict "$work/secrets.yaml" "$top"/deploy/kubernetes/*.yaml

compose=$(compose_command) || exit
$compose -f "$top/deploy/container/compose.yaml" config --quiet
$compose -f "$top/deploy/container/single/compose.yaml" config --quiet
echo "manifests: 3 passed, 0 failed"
