#!/usr/bin/env bash
# Compares the results of all calls of Kafka's Admin on an Apache Kafka 4.4.0 and on Ottla. Starts both, each new
# and with two log directories.
# usage: run.sh FOLDER [KEEP]     KEEP: a folder that keeps both results
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/servers.sh"
dump() { timeout 240 "$kafka" source "$here/AdminCalls.java" dump "$1"; }

start_kafka "log.dirs=$work/kafka/data,$work/kafka/more"
dump "127.0.0.1:$port" >"$keep/kafka.tsv"
stop_kafka

start_ottla --config "log.dirs=$work/one,$work/two"
dump "$address" >"$keep/ottla.tsv"
"$kafka" source "$here/AdminCalls.java" compare "$keep/kafka.tsv" "$keep/ottla.tsv" "$here/allowed.tsv"
