#!/usr/bin/env bash
# Creates a data folder with one build of Ottla and archives it next to this script.
# tests/cluster/storage/released_data.rs opens it with later builds.
#
#   tests/released/record.sh OTTLA NAME    writes NAME.tar.zst; NAME is the commit of that build
set -euo pipefail
ottla=$(realpath "$1") archive=$(realpath "$(dirname "$0")")/$2.tar.zst
work=$(mktemp -d)
trap 'kill -9 "$server" 2>/dev/null || true; rm -rf "$work"' EXIT
"$ottla" dev --json --dir "$work/data" --port 0 --coordinator-port 0 \
    --config log.retention.check.interval.ms=100 >"$work/ready" 2>"$work/log" &
server=$!
until [ -s "$work/ready" ]; do kill -0 "$server"; sleep 0.1; done
export OTTLA_BOOTSTRAP_SERVER OTTLA_COORDINATORS
OTTLA_BOOTSTRAP_SERVER=$(sed -n 's/.*"1":"\([^"]*\)".*/\1/p' "$work/ready")
OTTLA_COORDINATORS=$(sed -n 's/.*"coordinator":"\([^"]*\)".*/\1/p' "$work/ready")

"$ottla" topics create sales --partitions 3 --config retention.ms=-1
"$ottla" topics create prices --config cleanup.policy=compact
for codec in none gzip snappy lz4 zstd; do
    for i in $(seq 40); do echo "shop-$((i % 7))|$codec sale $i"; done |
        "$ottla" produce sales --key-separator '|' --compression "$codec" --header "codec=$codec"
done
for i in $(seq 100); do echo "item-$((i % 10))|$i"; done | "$ottla" produce prices --key-separator '|'
"$ottla" topics create trimmed --partitions 1
seq 3 | "$ottla" produce trimmed
"$ottla" topics trim trimmed --before end --yes
while [ -e "$work/data/broker-1/trimmed-0/00000000000000000000.log" ]; do sleep 0.1; done
echo kept | "$ottla" produce trimmed
"$ottla" consume sales --group accounts --protocol classic --from-beginning --max-records 50 >"$work/read"
"$ottla" consume sales --group reports --protocol consumer --from-beginning --max-records 70 >"$work/read"
"$ottla" quotas set --client-id till producer_byte_rate=1000000
"$ottla" coordinator create /shop open

registry=$(sed -n 's/.*"registry":"\([^"]*\)".*/\1/p' "$work/ready")
if [ -n "$registry" ]; then
    call() { curl --silent --show-error --fail --output /dev/null --request "$1" "$registry$2" "${@:3}"; }
    call PUT /config/sales-value --data '{"compatibility": "FULL"}'
    call POST /subjects/sales-value/versions --data '{"schema": "\"string\""}'
    call POST /subjects/gone/versions --data '{"schema": "\"int\""}'
    call DELETE /subjects/gone
    call DELETE '/subjects/gone?permanent=true'
fi

kill -9 "$server"
if compgen -G "$work/data/broker-1/journal[.-]?" >/dev/null; then
    # As after a power cut, the newest records are whole only in the journal.
    truncate --size -50 "$work"/data/broker-1/sales-*/*.log
fi
tar --create --sparse --zstd --file "$archive" --directory "$work" data
ls -l "$archive"
