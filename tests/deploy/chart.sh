#!/usr/bin/env bash
# Tests the Helm chart: its values, a real API server, and its pods as processes. No container runs.
# usage: chart.sh FOLDER      FOLDER has `ottla`
# All servers run in a network namespace that has only a loopback interface. Needs root, openssl, and helm, kubectl,
# kube-apiserver and etcd, which micromamba installs into $SUITES_DIR if they are not on the PATH; exits with 77 without.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
use_binaries "${1:-}"
unshare --net --mount --pid --fork true 2>/dev/null || { echo "skipped: needs root and namespaces"; exit 77; }
tools=$SUITES_DIR/kubernetes
PATH=$binaries:$PATH:$tools/bin
if ! hash helm kubectl kube-apiserver etcd 2>/dev/null; then
    command -v micromamba >/dev/null || { echo "skipped: needs helm, kubectl, kube-apiserver and etcd, or micromamba"; exit 77; }
    micromamba create -qy -p "$tools" -c conda-forge kubernetes-helm=4.2.0 kubernetes-{server,client}=1.34.3 etcd=3.4.16
fi
environment=$(venv chart pyyaml)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# A scratch HOME and an empty environment keep the tools away from the caller's clusters.
env -i PATH="$PATH" HOME="$work" PYTHONPATH="$top/tests/harness" PYTHONDONTWRITEBYTECODE=1 \
    unshare --net --mount --pid --fork --kill-child --mount-proc "$environment/bin/python" "$top/tests/deploy/chart/checks.py"
