#!/usr/bin/env bash
# Tiered storage and restores against a real MinIO. Needs a build with the feature s3, and micromamba.
# usage: run.sh FOLDER [PART...] [--rounds N] [--java] [--objects N]
#
#   access faults restore late           the default. With --java, Kafka's consumer reads in `faults` too; needs a JDK with mvn
#   kafka                                compares with a tiered Kafka; needs a JDK with mvn
#   full                                 a full disk; needs root
#   protected                            Object Lock and server-side encryption
#   throttled slow-line paged            a store or a line that pushes back
#   partial-copy lost-disk clean-stop    recovery uses every good copy
#   web-identity odd-stores large        against mocks: temporary keys, signatures and listings, and a million objects
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
exec "$top/tests/harness/python" "$here/suite.py" "$ottla" "${@:2}"
