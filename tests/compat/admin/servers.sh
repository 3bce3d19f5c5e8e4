# shellcheck shell=bash
# Starts and stops the two sides of a comparison. The suite sets $ottla, and $keep if it wants to keep the results.
kafka=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/../java/kafka
work=$(mktemp -d)
keep=${keep:-$work}
pid=
stop() {
    [ -z "$pid" ] || { kill "$pid" && wait "$pid"; } 2>/dev/null || true
    "$kafka" stop "$work/kafka" 2>/dev/null || true
    rm -rf "$work"
}
trap stop EXIT
"$kafka" fetch >/dev/null || exit $?
mkdir -p "$keep"
export KAFKA_TIER=1

# Kafka listens on $port, and its controller on $port + 10000.
is_taken() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }
port=$((RANDOM % 9000 + 11000))
while is_taken "$port" || is_taken "$((port + 10000))"; do port=$((port + 1)); done

start_kafka() { "$kafka" start "$port" "$work/kafka" "$@" >/dev/null; } # [key=value]...
stop_kafka() { "$kafka" stop "$work/kafka"; }

start_ottla() { # FLAGS... of `ottla dev`; sets $address
    "$ottla" dev --json --dir "$work/ottla" --port 0 --coordinator-port 0 "$@" >"$work/ready" 2>"$keep/ottla.log" &
    pid=$!
    for _ in $(seq 100); do
        [ -s "$work/ready" ] && break
        sleep 0.2
    done
    address=$(sed -n 's/.*"1": *"\([^"]*\)".*/\1/p' "$work/ready" | head -1)
    [ -n "$address" ] || { echo "ottla dev was not ready within 20 seconds"; cat "$keep/ottla.log"; exit 1; }
}
