#!/usr/bin/env bash
# Tests the Helm chart: its values, a real API server, and its pods as processes. With "node", it instead runs the image in a whole
# Kubernetes cluster, whose node is an emulated machine; that also needs a Docker engine.
# usage: chart.sh FOLDER [node]      FOLDER has `ottla`
# All servers run in a network namespace without a way out. Needs root, openssl, and Helm and Kubernetes' programs, which micromamba
# installs into $SUITES_DIR if they are not on the PATH; exits with 77 without.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"
use_binaries "${1:-}"
unshare --net --mount --pid --fork true 2>/dev/null || { echo "skipped: needs root and namespaces"; exit 77; }
PATH=$binaries:$PATH

install_tools() { # FOLDER "PROGRAM…" PACKAGE…
    PATH=$PATH:$SUITES_DIR/$1/bin
    # shellcheck disable=SC2086
    ! hash $2 2>/dev/null || return 0
    command -v micromamba >/dev/null || { echo "skipped: needs $2, or micromamba"; exit 77; }
    micromamba create -qy -p "$SUITES_DIR/$1" -c conda-forge "${@:3}"
}

install_tools kubernetes "helm kubectl kube-apiserver kube-controller-manager kube-scheduler etcd" \
    kubernetes-helm=4.2.0 kubernetes-{server,client}=1.34.3 etcd=3.4.16
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
script=checks.py root=''
case ${2:-} in
'') environment=$(venv chart pyyaml) ;;
node)
    install_tools kubernetes-node "kubelet coredns" kubernetes-node=1.34.3 coredns=1.8.4
    debian_packages e2fsprogs iproute2 kcat
    "$top/tests/deploy/image/run" save.py "$binaries" "$work/images.tar"
    root=$("$top/tests/deploy/minimal-root" linux-image-cloud-amd64,containerd,containernetworking-plugins,iproute2,iptables,qemu-system-x86)
    environment=$(venv harness confluent-kafka kazoo)
    script=life_cycle.py
    ;;
*) sed -n '4s/^# //p' "$0" >&2 && exit 2 ;;
esac
# A scratch HOME and an empty environment keep the tools away from the caller's clusters.
env -i PATH="$PATH" HOME="$work" NODE_ROOT="$root" PYTHONPATH="$top/tests/harness" PYTHONDONTWRITEBYTECODE=1 \
    unshare --net --mount --pid --fork --kill-child --mount-proc "$environment/bin/python" "$top/tests/deploy/chart/$script"
