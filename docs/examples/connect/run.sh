#!/usr/bin/env bash
# Kafka Connect copies the lines of a file to a topic, and from there to another file.
. "$(dirname "$0")/../common.sh"
use_java
start_ottla

ottla topics create lines --partitions 1 >&2
cp ./*.properties "$scratch"
cd "$scratch"
printf '%s\n' "first line" "second line" >in.txt
"${java[@]}" org.apache.kafka.connect.cli.ConnectStandalone worker.properties source.properties sink.properties \
    >connect.log 2>&1 &

echo "The topic:"
show lines 2

echo "out.txt, after a line was appended to in.txt:"
echo "third line" >>in.txt
for _ in $(seq 900); do cmp -s in.txt out.txt && break || sleep 0.2; done
cat out.txt
cmp in.txt out.txt
