# shellcheck shell=bash
# Starts and stops the two sides of a comparison. It reads the suite's arguments: FOLDER [KEEP].
. "$(dirname "${BASH_SOURCE[0]}")/../../harness/suite.sh"
use_binaries "${1:-}"
kafka=$top/tests/compat/java/kafka
work=$(mktemp -d)
keep=${2:-$work}
stop() {
    stop_dev
    [ "$keep" = "$work" ] || cp "$work/ottla.log" "$keep" 2>/dev/null || true
    "$kafka" stop "$work/kafka" 2>/dev/null || true
    rm -rf "$work"
}
trap stop EXIT
"$kafka" fetch >/dev/null || exit $?
mkdir -p "$keep"
export KAFKA_TIER=1

read -r port KAFKA_CONTROLLER_PORT < <(free_ports 2)
export KAFKA_CONTROLLER_PORT

start_kafka() { "$kafka" start "$port" "$work/kafka" "$@" >/dev/null; } # [key=value]...
stop_kafka() { "$kafka" stop "$work/kafka"; }

start_ottla() { start_dev "$work/ottla" "$@"; } # FLAG... of `ottla dev`; sets $address
