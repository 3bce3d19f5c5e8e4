#!/usr/bin/env bash
# Compares what users without rights, with some and with all may do on an Apache Kafka 4.4.0 and on Ottla, and the calls
# for ACLs, SCRAM users and delegation tokens. Starts both, each new, with SASL and the StandardAuthorizer.
# usage: run.sh FOLDER [KEEP]     KEEP: a folder that keeps both results
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../admin/servers.sh"
export KAFKA_CLASSES=$work/classes
"$kafka" compile "$KAFKA_CLASSES" "$here/../admin/AdminCalls.java" "$here"/*.java
dump() { # SIDE PROPERTIES; the clients log each denial
    timeout 400 "$kafka" run Rights "$2" >"$keep/$1.tsv" 2>"$keep/$1-clients.log" ||
        { echo "the calls to $1 did not end:"; tail -n 20 "$keep/$1-clients.log"; exit 1; }
}
same=(group.initial.rebalance.delay.ms=0 offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1)

plain='org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="secret"'
scram='org.apache.kafka.common.security.scram.ScramLoginModule required;'
# The controller's listener has no login, so the broker is anonymous there.
start_kafka "${same[@]}" \
    "listeners=SASL_PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$KAFKA_CONTROLLER_PORT" \
    "advertised.listeners=SASL_PLAINTEXT://127.0.0.1:$port" \
    listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT \
    inter.broker.listener.name=SASL_PLAINTEXT sasl.mechanism.inter.broker.protocol=PLAIN \
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512 \
    "listener.name.sasl_plaintext.plain.sasl.jaas.config=$plain user_admin=\"secret\";" \
    "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=$scram" \
    "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=$scram" \
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer \
    'super.users=User:admin;User:ANONYMOUS' delegation.token.secret.key=secret
printf '%s\n' "bootstrap.servers=127.0.0.1:$port" security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN \
    "sasl.jaas.config=$plain;" >"$work/admin.properties"
dump kafka "$work/admin.properties"
stop_kafka

start_ottla --secure "${same[@]/#/--config=}"
dump ottla "$work/ottla/secure/client.properties"
"$kafka" run AdminCalls compare "$keep/kafka.tsv" "$keep/ottla.tsv" "$here/allowed.tsv"
