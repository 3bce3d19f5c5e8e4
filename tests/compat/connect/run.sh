#!/usr/bin/env bash
# Kafka Connect, standalone: a source copies the lines of a file to a topic, a sink copies them to another file.
# usage: run.sh FOLDER
# Downloads Connect from Maven Central into $SUITES_DIR (default: target/suites). Needs a JDK (17 or later) and mvn.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
jars=$("$here/../java/kafka" libs "$here/pom.xml")
use_broker "${1:-}"
folder=$scratch worker=
stop_worker() { [ -z "$worker" ] || { kill "$worker" && wait "$worker"; }; }
trap 'end_broker stop_worker' EXIT
topic=connect-$RANDOM$RANDOM lines=2000
cat >"$folder/worker.properties" <<PROPERTIES
bootstrap.servers=$address
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
offset.storage.file.filename=$folder/offsets
offset.flush.interval.ms=500
listeners=http://127.0.0.1:0
PROPERTIES
# The login for a secure $BROKER.
for prefix in ${CLIENT_PROPERTIES:+"" producer. consumer. admin.}; do
    sed "s/^/$prefix/" "$CLIENT_PROPERTIES" >>"$folder/worker.properties"
done
cat >"$folder/source.properties" <<PROPERTIES
name=$topic-source
connector.class=org.apache.kafka.connect.file.FileStreamSourceConnector
file=$folder/in
topic=$topic
PROPERTIES
cat >"$folder/sink.properties" <<PROPERTIES
name=$topic-sink
connector.class=org.apache.kafka.connect.file.FileStreamSinkConnector
file=$folder/out
topics=$topic
PROPERTIES

start() {
    java -Xmx256m -XX:TieredStopAtLevel=1 -Dlog4j2.configurationFile="$here/../java/log4j2-tools.properties" \
        -cp "$jars/*" org.apache.kafka.connect.cli.ConnectStandalone \
        "$folder/worker.properties" "$folder/source.properties" "$folder/sink.properties" >"$folder/log" 2>&1 &
    worker=$!
}

until_copied() { # WHAT
    for _ in $(seq 240); do
        [ -f "$folder/out" ] && [ "$(wc -l <"$folder/out")" -ge "$(wc -l <"$folder/in")" ] && break
        kill -0 "$worker" 2>/dev/null || { echo "FAILED $1: Connect has exited"; tail -n 20 "$folder/log"; exit 1; }
        sleep 0.25
    done
    if ! cmp -s <(sort -u "$folder/in") <(sort -u "$folder/out"); then
        echo "FAILED $1: $(sort -u "$folder/out" | wc -l) of $(wc -l <"$folder/in") lines after 60 s"
        grep -m 20 -E 'ERROR|Exception' "$folder/log"
        exit 1
    fi
}

seq -f 'line %.0f' "$lines" >"$folder/in"
start
until_copied "existing lines"
seq -f 'more %.0f' "$lines" >>"$folder/in"
until_copied "appended lines"
kill "$worker"
wait "$worker" || true
seq -f 'after %.0f' "$lines" >>"$folder/in"
start
until_copied "lines after a restart"
echo "Connect: $(wc -l <"$folder/in") lines in, $(wc -l <"$folder/out") out: 3 passed, 0 failed"
