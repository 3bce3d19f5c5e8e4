#!/usr/bin/env bash
# Tiered storage and restores against Ceph's gateway, from Debian's packages. Needs a build with the feature s3, and root:
# it runs with a loopback interface and an /etc/hosts of its own, so that no name is looked up elsewhere.
# usage: ceph.sh FOLDER
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
unshare --net --mount true || { echo "$0: cannot create namespaces (run it as root)" >&2; exit 77; }
debian_packages ceph-mon ceph-osd radosgw iproute2
# Installs Python's packages while there is a network.
"$top/tests/harness/python" -c ''
exec unshare --net --mount "$top/tests/harness/python" "$here/suite.py" "$ottla" ceph
