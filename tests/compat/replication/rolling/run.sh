#!/usr/bin/env bash
# Kafka's Java client, confluent-kafka and franz-go write and read during a rolling restart of three brokers and three
# coordinators. No error may reach the application, and every acknowledged record must be read.
# usage: run.sh FOLDER [COMMIT [features|mirrors]]
# FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`. With COMMIT, the cluster begins with the servers of that
# commit, which are built once, and is upgraded, downgraded and upgraded again. `features` runs features.py instead: an
# upgrade with a mirror, a queue and the registry in use, and with the command lines of both versions. `mirrors` runs
# mirrors.py: mirrors that COMMIT has left in every state continue.
# CLIENTS names some of librdkafka, java and franz-go (default: all).
# Needs python3 with venv. `java` also needs a JDK with mvn, and `franz-go` needs Go.
# Downloads into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../harness/suite.sh"
use_binaries "${1:-}"
work=$SUITES_DIR/rolling
mkdir -p "$work"
python=$top/tests/harness/python
loads=()

add_load() { # CLIENT
    case $1 in
    librdkafka) loads+=("librdkafka=$python $here/client.py" "librdkafka-idempotent=$python $here/client.py --idempotent") ;;
    java)
        "$here/../../java/kafka" fetch >/dev/null
        loads+=("java=$here/../../java/kafka source $here/Client.java")
        ;;
    franz-go)
        command -v go >/dev/null || { echo "skipped: no go on the PATH"; exit 77; }
        (cd "$here" && GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw go build -o "$work/client" .)
        loads+=("franz-go=$work/client")
        ;;
    *) echo "unknown client $1: there are librdkafka, java and franz-go" >&2 && exit 2 ;;
    esac
}

case ${3:-} in
'') for client in ${CLIENTS:-librdkafka java franz-go}; do add_load "$client"; done ;;
features | mirrors) ;;
*) echo "unknown part $3: there are features and mirrors" >&2 && exit 2 ;;
esac
earlier=$binaries
if [ $# -gt 1 ]; then
    earlier=$work/$2/target/debug
    if [ ! -x "$earlier/ottla-broker" ] || [ ! -x "$earlier/ottla-coordinator" ] || [ ! -x "$earlier/ottla" ]; then
        git -C "$here" cat-file -e "$2^{commit}" || { echo "skipped: this clone lacks the commit $2"; exit 77; }
        mkdir -p "$work/$2"
        git -C "$top" archive "$2" | tar -x -C "$work/$2"
        # At the lowest priority, so that suites that run meanwhile keep their timing.
        (cd "$work/$2" && CARGO_TARGET_DIR=target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
            nice -n 19 cargo build --quiet --locked --package ottla --package ottla-broker --package ottla-coordinator)
    fi
    # A 0.1 broker may stop without resetting new connections, which franz-go does not retry by default (see
    # docs/operate/upgrade.md).
    [[ $("$earlier/ottla" --version) != "ottla 0.1."* ]] || export RETRY_EOF=1
fi
[ -z "${3:-}" ] || exec "$python" "$here/$3.py" "$binaries" "$earlier"
exec "$python" "$here/rolling.py" "$binaries" "$earlier" "${loads[@]}"
