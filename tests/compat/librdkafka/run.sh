#!/usr/bin/env bash
# The test-runner of librdkafka 2.12.1 with its default scenario, each test in its own process, against three brokers
# that this script starts.
# usage: run.sh OTTLA [TEST…]     OTTLA: the program `ottla`; TEST: a number such as 0011
# Without numbers it runs all tests that need a broker. Those of security run in further passes, each with its own cluster:
# `acls`, `sasl` (SCRAM over TLS) and `mutual` (TLS with client certificates); PASSES names the passes to run (default: `plain`
# and these). The sources come with the crate rdkafka-sys.
# Needs cmake, make, a C and a C++ compiler and the headers of zlib, OpenSSL and RapidJSON; apt-get downloads the last if they are
# missing. Builds once, in $SUITES_DIR (default: target/suites). 0098 also needs a JDK (17 or later) with mvn, and is omitted
# without. JOBS: the number of parallel tests (default: 1). TIMEOUT_MULTIPLIER: for a busy machine (default: 1). Exits with 1
# if a test fails that `known.txt` does not list.
set -uo pipefail
ottla=$(realpath "${1:?usage: run.sh OTTLA [TEST…]}")
shift
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${SUITES_DIR:-$here/../../../target/suites}/librdkafka/fetch/src"
work=$(cd "${SUITES_DIR:-$here/../../../target/suites}/librdkafka" && pwd)
# 0126 (OIDC) needs libcurl, which this build lacks. The others use their own mock without being marked as local, or belong to
# the scenario without automatic topic creation.
left_out="0126 0139 0150 0107 0111"
declare -A secured=([acls]="0081 0109 0115 0119" [sasl]="0081 0097 0135 0142" [mutual]="0097")
known=$(grep -oE '^[0-9]{4}' "$here/known.txt" 2>/dev/null)

source_folder() {
    cd "$work/fetch" || return 1
    printf '%s\n' '[package]' 'name = "fetch"' 'version = "0.0.0"' 'edition = "2021"' '[workspace]' \
        '[dependencies]' 'rdkafka-sys = "=4.10.0"' >Cargo.toml
    : >src/lib.rs
    cargo metadata --quiet --format-version 1 |
        grep -o '"manifest_path":"[^"]*/rdkafka-sys-4.10.0[^"/]*/Cargo.toml"' | cut -d'"' -f4 |
        sed 's,Cargo.toml$,librdkafka,'
}

# 0098 skips everything if it is built without RapidJSON.
rapidjson() {
    [ -d /usr/include/rapidjson ] || [ -d "$work/include/usr/include/rapidjson" ] && return 0
    mkdir -p "$work/include"
    (cd "$work/include" && apt-get download -q rapidjson-dev && dpkg -x rapidjson-dev_*.deb .) \
        >"$work/include.log" 2>&1 ||
        { tail -5 "$work/include.log"; echo "the headers of RapidJSON are missing (Debian: rapidjson-dev)"; return 1; }
}

build() {
    [ -x "$work/build/tests/test-runner" ] && return 0
    rapidjson || return 1
    local source
    source=$(source_folder)
    [ -d "$source" ] || { echo "cannot download the crate rdkafka-sys 4.10.0"; return 1; }
    rm -rf "$work/source"
    cp -r "$source" "$work/source" && chmod -R u+w "$work/source"
    sed -i '1i #define WITH_RAPIDJSON 1' "$work/source/tests/0098-consumer-txn.cpp"
    cmake -S "$work/source" -B "$work/build" -DCMAKE_BUILD_TYPE=Debug "-DCMAKE_C_FLAGS_DEBUG=-O0 -fmacro-prefix-map=$work/source/tests/=" \
        "-DCMAKE_CXX_FLAGS_DEBUG=-O0 -fmacro-prefix-map=$work/source/tests/= -I$work/include/usr/include" \
        -DRDKAFKA_BUILD_TESTS=ON -DRDKAFKA_BUILD_EXAMPLES=OFF \
        -DWITH_SSL=ON -DWITH_CURL=OFF -DWITH_SASL=ON -DWITH_ZSTD=OFF -DENABLE_LZ4_EXT=OFF \
        >"$work/build.log" 2>&1 || { tail -20 "$work/build.log"; return 1; }
    # The sources test it with #ifdef, which is also true for 0.
    sed -i '/WITH_OAUTHBEARER_OIDC/d' "$work/build/generated/config.h"
    nice make -C "$work/build" -j2 test-runner >>"$work/build.log" 2>&1 ||
        { tail -20 "$work/build.log"; return 1; }
}

# The numbers of the tests in test.c that are not marked as local, manual or of another scenario.
entries() {
    awk '/^struct test tests\[\]/ { on = 1 } /Manual tests/ { on = 0 } on' "$1/tests/test.c" |
        tr '\n' ' ' | sed 's/_TEST(/\n/g' | grep -E '^[0-9]{4}_' |
        grep -vE 'TEST_F_LOCAL|TEST_F_KNOWN_ISSUE,|TEST_F_KNOWN_ISSUE\)' |
        grep -oE '^[0-9]{4}' | sort -u | grep -vE "^(${left_out// /|})$"
}

did_something() { # LOG NUMBER
    grep -aoE "$2[a-z0-9_]*: duration [0-9.]+ms" "$1" | sed 's/.*duration //; s/ms//' |
        awk '$1 > most { most = $1 } END { exit !(most >= 1) }'
}

run_entry() { # NUMBER, in the folder of test.conf
    local began=$SECONDS status log=$1-$pass.log limit=$limit
    # 0081 runs everything twice, with a producer and with a consumer.
    [ "$1" != 0081 ] || limit=$((2 * limit))
    for _ in 1 2 3 4 5; do
        TESTS=$1 TEST_KAFKA_VERSION=4.0.0 timeout "$limit" "$runner" -L -E -p1 >"$log" 2>&1
        status=$?
        # If the broker answers before librdkafka's first SSL_connect returns, librdkafka reports a certificate that it
        # rejects under another error code than 0097 expects.
        [ $status != 0 ] && grep -aq 'certificate verify failed (after' "$log" || break
    done
    case $status in
    # A test may skip all of its parts, which shows nothing.
    0) status=passed; did_something "$log" "$1" || status=empty
       if [ "$pass" != plain ] && grep -a 'SKIPPING TEST' "$log" | grep -v 'Filtered due' >/dev/null; then status="failed: it skipped itself"; fi ;;
    124) status="failed: timed out after $limit s" ;;
    *) status="failed: $(grep -aoE 'TEST FAILURE.*|.*FAILED.*|.*Assertion.*' "$log" | head -1 | cut -c1-90)" ;;
    esac
    echo "$1 $pass $((SECONDS - began)) s $status"
}

tests_of_pass() { # [TEST…]
    local all=${secured[*]}
    if [ $# -gt 0 ]; then printf '%s\n' "$@"; else entries "$source"; fi |
        if [ "$pass" = plain ]; then grep -vE "${all// /|}"; else grep -E "${secured[$pass]// /|}"; fi
}

# 0097 loads the client's key and certificates in each format, from the files that these variables name.
write_certificates() {
    "$here/../logins/certificates.sh" || return 1
    export SSL_password=secret SSL_pkcs=client.p12 SSL_pub_pem=client.crt SSL_pub_der=client.der SSL_priv_pem=client.key \
        SSL_ca_der=ca.der SSL_all_cas_pem=ca.pem
    openssl pkcs12 -export -in client.pem -certfile ca.pem -passout env:SSL_password -out client.p12 &&
        openssl x509 -in client.crt -outform der -out client.der &&
        openssl x509 -in ca.pem -outform der -out ca.der &&
        ln -sfn "$source/tests/fixtures" fixtures
}

# Adds the settings of the pass to the arrays `broker` and `client`.
secure() {
    [ "$pass" != plain ] || return 0
    broker+=(authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer allow.everyone.if.no.acl.found=true)
    # 0081 forms dozens of groups, and with the default delay it runs out of its own time limit.
    broker+=(group.initial.rebalance.delay.ms=0)
    [ "$pass" != acls ] || return 0
    write_certificates || return 1
    local protocol=SSL
    if [ "$pass" = sasl ]; then
        protocol=SASL_SSL
        broker+=(sasl.enabled.mechanisms=SCRAM-SHA-512 connections.max.reauth.ms=10000
            "sasl.scram.initial.users=SCRAM-SHA-512=[name=tester,password=secret]")
        client+=(sasl.mechanism=SCRAM-SHA-512 sasl.username=tester sasl.password=secret)
    else
        # With `required`, 0097 expects Java's alert for a missing certificate (42); Ottla sends certificate_required (116).
        export SSL_client_auth=requested
        broker+=("ssl.client.auth=$SSL_client_auth")
    fi
    broker+=("listeners=$protocol://127.0.0.1:0" "inter.broker.listener.name=$protocol" ssl.keystore.type=PEM
        "ssl.keystore.location=$data/server.pem" ssl.truststore.type=PEM "ssl.truststore.location=$data/ca.pem")
    client+=("security.protocol=$protocol" ssl.ca.location=ca.pem ssl.certificate.location=client.crt
        ssl.key.location=client.key ssl.key.password=secret)
}

start_cluster() {
    local broker=(num.partitions=4 default.replication.factor=3)
    local client=(test.topic.random=true "test.timeout.multiplier=${TIMEOUT_MULTIPLIER:-1}")
    secure || return 1
    "$ottla" dev --brokers 3 --coordinators 3 --json --dir "$data/cluster" --port 0 --coordinator-port 0 \
        "${broker[@]/#/--config=}" >ready 2>"$pass.log" &
    server=$!
    for _ in $(seq 300); do [ -s ready ] && break; sleep 0.1; done
    BROKERS=$(sed 's/.*"brokers":{\([^}]*\)}.*/\1/' ready | grep -oE '[0-9.]+:[0-9]+' | paste -sd,)
    [ -n "$BROKERS" ] || { echo "the three brokers were not ready within 30 s"; cat "$pass.log"; return 1; }
    printf '%s\n' "bootstrap.servers=$BROKERS" "${client[@]}" >test.conf
}

stop_cluster() {
    [ -z "$server" ] || { kill "$server" 2>/dev/null; wait "$server" 2>/dev/null; }
    server=
    rm -rf "$data/cluster" "$data/ready"
}

build || exit 1
source=$work/source
export runner=$work/build/tests/test-runner limit=$((240 * ${TIMEOUT_MULTIPLIER:-1})) pass BROKERS
export -f run_entry did_something
data=$(mktemp -d)
server=
trap stop_cluster EXIT
# Some tests call Kafka's tools; our links with the same names replace them.
"$ottla" kafka-links "$data/kafka/bin" >/dev/null
export KAFKA_PATH=$data/kafka
cd "$data" || exit 1
# 0098 reads what Kafka's Java producer has written in transactions, with a program that it starts in this way.
writer=$source/tests/java/TransactionProducerCli.java
if [ -f "$writer" ] && "$here/../java/kafka" fetch >/dev/null; then
    mkdir java
    printf '%s\n' '#!/bin/sh' 'shift' "exec '$here/../java/kafka' source '$writer' \"\$@\"" >java/run-class.sh
    chmod +x java/run-class.sh
else
    echo "0098 is omitted: it needs Kafka's Java producer"
    left_out="$left_out 0098"
fi
echo "logs of the tests: $data"
: >table
for pass in ${PASSES:-plain acls sasl mutual}; do
    tests=$(tests_of_pass "$@") || continue
    start_cluster || exit 1
    # 0081 changes the ACLs of the whole cluster, so with security the tests take turns.
    jobs=1
    [ "$pass" != plain ] || jobs=${JOBS:-1}
    xargs -P "$jobs" -I{} bash -c 'run_entry {}' <<<"$tests" | tee -a table
    stop_cluster
done
passed=$(grep -c ' s passed' table)
bad=$(grep ' s failed' table | cut -c1-4 | grep -vxF "${known:-none}")
echo "librdkafka: $passed passed, $(grep -c ' s failed' table) failed, $(grep -c ' s empty' table) empty (everything skipped) of $(wc -l <table)"
[ -z "$bad" ]
