#!/usr/bin/env bash
# Records a bucket for tests/cluster/bucket/restores.rs: pieces with a page, a tail, and encrypted metadata. Run it once for each
# version of the format, and keep the earlier archives.
# usage: record.sh FOLDER ARCHIVE.tar.zst
set -euo pipefail
. "$(dirname "$0")/../../harness/suite.sh"
use_binaries "${1:-}"
scratch=$(mktemp -d)
trap end_broker EXIT
start_dev "$scratch/dev" --no-console --no-registry --bucket "$scratch/bucket" --config bucket.object.bytes=1024 \
    --config bucket.delete.delay.ms=0 --config bucket.backup.password=fixture
export OTTLA_BOOTSTRAP_SERVER=$address
echo "not a secret" | "$ottla" users set alice --password-stdin --iterations 4096
"$ottla" topics create orders -p 1 --config retention.ms=-1 --config remote.storage.enable=true --config local.retention.ms=1
"$ottla" topics create newest -p 1 --config retention.ms=-1
for number in $(seq 0 299); do printf '%1100d\n' "$number" | "$ottla" produce orders; done
until "$ottla" bucket status --json | grep -q '"orders":{[^}]*"local_bytes":0,'; do sleep 1; done
until [ "$(find "$scratch/bucket" -path '*/manifests/*' | wc -l)" = 1 ]; do sleep 1; done
seq 0 2 | "$ottla" produce newest
stop_dev
tar --owner=0 --group=0 --numeric-owner -C "$scratch/bucket" -cf - owners clusters | zstd -19 -qfo "$2"
