#!/usr/bin/env bash
# kafka-python's own integration tests, against a broker that this script starts. Those of TLS and SASL start their own.
# usage: run.sh FOLDER [pytest arguments]      FOLDER has ottla, ottla-broker and ottla-coordinator
# Downloads kafka-python from PyPI into $SUITES_DIR (default: target/suites). Needs python3 with venv and pip,
# openssl and Java's keytool.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
work=$SUITES_DIR/kafka_python
version=3.0.12
environment=$(venv kafka_python "kafka-python==$version" pytest pytest-timeout pytest-rerunfailures py lz4 zstandard \
    python-snappy crc32c mock)
if [ ! -f "$work/kafka_python-$version/.complete" ]; then
    "$environment/bin/pip" download -q --no-deps --no-binary :all: -d "$work" "kafka-python==$version"
    tar xzf "$work/kafka_python-$version.tar.gz" -C "$work"
    touch "$work/kafka_python-$version/.complete"
fi
: >"$work/kafka_python-$version/test/__init__.py"
cp "$here/service.py" "$work/kafka_python-$version/test/service.py"

folder=$(mktemp -d -p "$work")
pids=
trap 'kill $pids 2>/dev/null; wait $pids 2>/dev/null; rm -rf "$folder"' EXIT
read -r port coordinator < <(free_ports 2)
address=127.0.0.1:$port
# The broker settings that the tests expect: ID 0, four partitions, sessions of three seconds, and an advertised
# address.
cat >"$folder/server.properties" <<PROPERTIES
broker.id=0
listeners=PLAINTEXT://$address
advertised.listeners=PLAINTEXT://$address
log.dirs=$folder/data
num.partitions=4
default.replication.factor=1
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
auto.create.topics.enable=true
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
coordinator.connect=127.0.0.1:$coordinator
PROPERTIES
"$binaries/ottla-coordinator" serve --dir "$folder/coordinator" --listen "127.0.0.1:$coordinator" \
    >"$folder/coordinator.log" 2>&1 &
pids="$!"
"$binaries/ottla-broker" serve --config "$folder/server.properties" >"$folder/broker.log" 2>&1 &
pids="$pids $!"
for _ in $(seq 100); do
    (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null && break
    sleep 0.1
done
(: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null || { echo "the broker is not ready after 10 s"; cat "$folder"/*.log; exit 1; }

# The tests that start brokers expect Kafka's scripts, and templates that the source package lacks.
export KAFKA_VERSION=4.3 KAFKA_ROOT=$folder/kafka PROJECT_ROOT=$folder OTTLA_BINARIES=$binaries SERVERS_LOG=$folder/spawned.log
"$binaries/ottla" kafka-links "$KAFKA_ROOT/bin" >/dev/null
rm -f "$KAFKA_ROOT/bin/kafka-storage.sh"
cat >"$KAFKA_ROOT/bin/kafka-storage.sh" <<'SCRIPT'
#!/bin/sh
# format --standalone -t ID -c FILE [--add-scram USER]
[ -z "$8" ] || echo "$8" >"$(dirname "$6")/initial-users"
SCRIPT
chmod +x "$KAFKA_ROOT/bin/kafka-storage.sh"
templates=$folder/servers/resources/default
mkdir -p "$templates"
cat >"$templates/kafka.properties" <<'TEMPLATE'
broker.id={broker_id}
listeners={transport}://{host}:{port}
security.inter.broker.protocol={transport}
log.dirs={tmp_dir}/data
num.partitions={partitions}
group.initial.rebalance.delay.ms=0
coordinator.connect=127.0.0.1:{controller_port}
listener.name.sasl_plaintext.plain.sasl.jaas.config={jaas_config}
{sasl_config}
{ssl_config}
{acl_config}
TEMPLATE
echo "Ottla reads no JAAS file." >"$templates/kafka_server_jaas.conf"
printf '%s\n' 'security.protocol={transport}' 'sasl.mechanism={sasl_mechanism}' 'sasl.jaas.config={jaas_config}' \
    >"$templates/sasl_command.conf"
: >"$SERVERS_LOG"

cd "$work/kafka_python-$version"
# Tests get three attempts: if a consumer of kafka-python 3.0.12 subscribes while its first Metadata response is being
# read, it sleeps for five minutes before it asks for its topics.
pytest() {
    PYTHONPATH=$top/tests/harness timeout 240 "$environment/bin/pytest" \
        -o addopts= -p no:cacheprovider -p no:logging -p no:warnings --timeout 60 -q --reruns 2 \
        --basetemp "$folder/tests" "$@" | sed -uE "/^(Instance already stopped|Done!)$/d" | tee -a "$folder/output"
}
tests=test/integration status=0
KAFKA_URI="kafka://$address" pytest $tests --ignore-glob '*/test_s[as]*l_integration.py' "$@" || status=$?
# 5 means that the arguments select no test of this half.
[ $status != 5 ] || status=0
pytest $tests/test_ssl_integration.py $tests/test_sasl_integration.py "$@" || [ $? = 5 ] || status=1
if grep -E 'ERROR|panicked' "$folder/broker.log" "$SERVERS_LOG"; then status=1; fi
count() { grep -E ' in [0-9.]+s' "$folder/output" | { grep -oE "[0-9]+ ($1)" || true; } | awk '{ sum += $1 } END { print sum + 0 }'; }
echo "kafka-python: $(count passed) passed, $(count 'failed|error') failed, $(count skipped) skipped"
[ $status = 0 ] && [ "$(count passed)" != 0 ]
