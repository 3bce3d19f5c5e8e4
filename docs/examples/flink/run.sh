#!/usr/bin/env bash
# Stream SQL with Flink: a filter, a windowed aggregate, a stream-table join and Avro, all written exactly once.
. "$(dirname "$0")/../common.sh"
use_java
start_ottla

for topic in orders customers large-orders sales-per-minute shipments orders-avro small-orders; do
    ottla topics create "$topic" --partitions 1 >&2
done
ottla produce customers customers.txt --key-separator ' ' --quiet
ottla produce orders orders.txt --key-separator ' ' --quiet
"${java[@]}" -Djava.io.tmpdir="$scratch" RunSql orders.sql avro.sql >"$scratch/flink.log" 2>&1 &

echo "Filter:"
show large-orders 2
echo "Windowed aggregate:"
show sales-per-minute 3 | sort
echo "Stream-table join:"
show shipments 4 | sort
echo "Written as Avro, read back and filtered:"
show small-orders 3
echo "Written in transactions:"
ottla transactions list --json | sed 's/.*"transactional_id":"\([a-z-]*\)-[0-9].*/\1/' | sort -u
