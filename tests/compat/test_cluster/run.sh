#!/usr/bin/env bash
# Builds the wheel, installs it into a new environment outside of the checkout, and tests `ottla dev --test` through it.
# usage: run.sh FOLDER [chaos FIRST_SEED]      "chaos" runs eight applications with 20 seeds in place of the other tests
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
debian_packages binutils curl jq kcat
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

strip -o "$work/ottla" "$ottla"
wheel=$("$top/deploy/wheel" --binary "$work/ottla" --out "$work")
rm "$work/ottla"
environment=$(SUITES_DIR=$work venv test_cluster pytest pytest-xdist confluent-kafka kafka-python aiokafka)
"$environment/bin/pip" install --quiet --disable-pip-version-check --no-index "$wheel"

cd "$work"
unset OTTLA_BINARY PYTHONPATH
PATH=$environment/bin:$PATH
if [ "${2:-}" = chaos ]; then
    python "$here/chaos.py" "${3:?chaos needs the first seed}"
else
    pytest --quiet -n 2 -p no:cacheprovider --disable-warnings --basetemp "$work/pytest" "$here"
fi
