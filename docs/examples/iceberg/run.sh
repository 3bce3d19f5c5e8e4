#!/usr/bin/env bash
# Iceberg's sink for Kafka Connect keeps a topic as a table, which PyIceberg reads.
. "$(dirname "$0")/../common.sh"
use_java
use_python
start_ottla

export WAREHOUSE=$scratch/warehouse
mkdir "$WAREHOUSE"
ottla topics create orders --partitions 1 >&2
ottla topics create control-iceberg --partitions 1 >&2
ottla produce orders --quiet <<'RECORDS'
{"id": 1, "customer": "ada", "amount": 40}
{"id": 2, "customer": "grace", "amount": 250}
RECORDS

cp ./*.properties "$scratch"
(cd "$scratch" && exec "${java[@]}" -Djava.io.tmpdir="$scratch" org.apache.kafka.connect.cli.ConnectStandalone \
    worker.properties sink.properties) >"$scratch/connect.log" 2>&1 &

echo "The table:"
python read.py 2

echo "After an aborted order, and one with a new field:"
python abort.py
echo '{"id": 4, "customer": "ada", "amount": 15, "coupon": "TEA"}' | ottla produce orders --quiet
python read.py 4
