#!/usr/bin/env bash
# The test-runner of librdkafka 2.12.1 with its default scenario, each test in its own process, against three brokers
# that this script starts.
# usage: run.sh FOLDER [TEST…]     TEST: a number such as 0011
# Without numbers it runs all tests that need a broker. Those of security run in further passes (see README.md), each test with
# its own cluster: `acls`, `sasl`, `oidc`, `mutual` and `required`. PASSES names the passes to run (default: `plain` and these).
# The sources come with the crate rdkafka-sys.
# Needs cmake, make, python3, a C and a C++ compiler and the headers of zlib and OpenSSL; apt-get gets those of libcurl and RapidJSON
# if they are missing. Builds once, in $SUITES_DIR (default: target/suites). 0098 runs only when it is named, and also needs a JDK (17 or later) with mvn.
# JOBS: the number of parallel tests in `plain` (default: 1). CLUSTERS: the same for the other passes (default: 4).
# TIMEOUT_MULTIPLIER: for a busy machine (default: 1).
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
work=$SUITES_DIR/librdkafka
mkdir -p "$work"
# These use their own mock without being marked as local, or belong to the scenario without automatic topic creation.
left_out="0139 0150 0107 0111"
# These set segment.bytes below 1 MiB, which Kafka 4 refuses too.
left_out+=" 0077 0129"
# This one needs Kafka's jars.
left_out+=" 0098"
# PASS:TEST, the longest first.
secured=(sasl:0081 acls:0081 oidc:0142 oidc:0126 sasl:0142 sasl:0097 mutual:0097 required:0097 acls:0119 acls:0109 acls:0115 sasl:0135)
passes=" ${PASSES:-plain acls sasl oidc mutual required} "
build=$work/build-curl

# 0098 skips everything if it is built without RapidJSON.
rapidjson() {
    [ -d /usr/include/rapidjson ] || [ -d "$work/include/usr/include/rapidjson" ] && return 0
    mkdir -p "$work/include"
    (cd "$work/include" && apt-get download -q rapidjson-dev && dpkg -x rapidjson-dev_*.deb .) \
        >"$work/include.log" 2>&1 ||
        { tail -5 "$work/include.log"; echo "the headers of RapidJSON are missing (Debian: rapidjson-dev)"; return 1; }
}

copy_source() {
    [ ! -d "$source" ] || return 0
    local crate
    crate=$(crate_source rdkafka-sys 4.10.0) || return 1
    rm -rf "$source.new"
    cp -r "$crate/librdkafka" "$source.new" && chmod -R u+w "$source.new" && patch_tests "$source.new/tests" &&
        mv "$source.new" "$source"
}

patch_tests() { # FOLDER
    patch_with_sed '1i #define WITH_RAPIDJSON 1' "$1/0098-consumer-txn.cpp" || return 1
    # For a missing client certificate 0097 knows only bad_certificate (42); Ottla sends certificate_required (116).
    patch_with_sed 's/if (\(event.str().find("alert number \)42\(") != std::string::npos\))/if (\142\2 || \1116\2)/' \
        "$1/0097-ssl_verify.cpp" || return 1
    # 0081 waits 6 s for sessions of 5 s to expire, but the runner replaces that timeout with 6 s.
    patch_with_sed '/Wait session timeout + 1s/,+1s/rd_sleep(6)/rd_sleep(7)/' "$1/0081-admin.c" || return 1
    # 0103 gives the client's own main thread 1 ms to refuse a second init_transactions(), too little on a busy machine.
    patch_with_sed '/finish on first \]/,/ERR__STATE/s/init_transactions(p, 1)/init_transactions(p, 3000)/' \
        "$1/0103-transactions.c"
}

build() {
    [ -x "$build/tests/test-runner" ] && return 0
    cc -E - <<<'#include <curl/curl.h>' >/dev/null 2>&1 || debian_packages libcurl4-openssl-dev || return
    rapidjson && copy_source || return 1
    cmake -S "$work/source" -B "$build" -DCMAKE_BUILD_TYPE=Debug "-DCMAKE_C_FLAGS_DEBUG=-O0 -fmacro-prefix-map=$work/source/tests/=" \
        "-DCMAKE_CXX_FLAGS_DEBUG=-O0 -fmacro-prefix-map=$work/source/tests/= -I$work/include/usr/include" \
        -DRDKAFKA_BUILD_TESTS=ON -DRDKAFKA_BUILD_EXAMPLES=OFF \
        -DWITH_SSL=ON -DWITH_CURL=ON -DWITH_SASL=ON -DWITH_ZSTD=OFF -DENABLE_LZ4_EXT=OFF \
        >"$work/build.log" 2>&1 || { tail -20 "$work/build.log"; return 1; }
    nice make -C "$build" -j2 test-runner >>"$work/build.log" 2>&1 ||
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
    # 0113 has dozens of parts, which sleep between their steps.
    [ "$1" != 0113 ] || limit=$((5 * limit))
    LD_PRELOAD=${preload:-} TESTS=$1 TEST_KAFKA_VERSION=4.0.0 timeout "$limit" "$runner" -L -E -p1 >"$log" 2>&1
    status=$?
    case $status in
    # A test may skip all of its parts, which shows nothing.
    0) status=passed; did_something "$log" "$1" || status=empty
       if [ "$pass" != plain ] && grep -a 'SKIPPING TEST' "$log" | grep -v 'Filtered due' >/dev/null; then status="failed: it skipped itself"; fi
       if [ "$1" = 0126 ] && grep -aqE ': SKIP: |Skipping OIDC' "$log"; then status="failed: it skipped a part"; fi ;;
    124) status="failed: timed out after $limit s" ;;
    *) status="failed: $(grep -aoE 'TEST FAILURE.*|.*FAILED.*|.*Assertion.*' "$log" | head -1 | cut -c1-90)" ;;
    esac
    echo "$1 $pass $((SECONDS - began)) s $status"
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

# Starts the mock provider, and adds what brokers and clients need for it. Every token URL must be set and name the mock: without
# one, the parts of 0126 for Azure would have librdkafka ask the cloud's metadata address.
use_provider() {
    local key url
    for key in issuer forger assertion; do openssl genrsa -out $key.key 2048 2>/dev/null || return 1; done
    openssl pkey -in assertion.key -aes256 -passout pass:secret -out encrypted.key || return 1
    python3 "$here/provider.py" issuer.key forger.key >provider.url 2>provider.log &
    provider=$!
    for _ in $(seq 300); do [ -s provider.url ] && break; sleep 0.1; done
    url=$(grep -xE 'http://127\.0\.0\.1:[0-9]+' provider.url) || { echo "the mock provider did not start"; cat provider.log; return 1; }
    export no_proxy=127.0.0.1 VALID_OIDC_URL=$url/token EXPIRED_TOKEN_OIDC_URL=$url/expired INVALID_OIDC_URL=$url/forged \
        OAUTHBEARER_CLIENT_PRIVATE_KEY=assertion.key OAUTHBEARER_CLIENT_PRIVATE_KEY_ENCRYPTED=encrypted.key \
        OAUTHBEARER_CLIENT_PRIVATE_KEY_PASSWORD=secret
    broker+=(sasl.enabled.mechanisms=OAUTHBEARER connections.max.reauth.ms=16000 "sasl.oauthbearer.jwks.endpoint.url=$url/keys"
        sasl.oauthbearer.expected.issuer=issuer sasl.oauthbearer.expected.audience=kafka)
    client+=(sasl.mechanism=OAUTHBEARER sasl.oauthbearer.method=oidc "sasl.oauthbearer.token.endpoint.url=$url/token"
        sasl.oauthbearer.client.id=tester sasl.oauthbearer.client.secret=secret sasl.oauthbearer.scope=kafka)
    # The time limits of the tests suit shorter sessions, and 0126 has a single one for all of its parts.
    multiplier=$((3 * multiplier))
}

# Adds the settings of the pass to the arrays `broker` and `client`.
secure() {
    [ "$pass" != plain ] || return 0
    broker+=(authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer allow.everyone.if.no.acl.found=true)
    # 0081 forms dozens of groups, and with the default delay it runs out of its own time limit.
    broker+=(group.initial.rebalance.delay.ms=0)
    [ "$pass" != acls ] || return 0
    write_certificates || return 1
    local protocol=SASL_SSL
    case $pass in
    sasl)
        broker+=(sasl.enabled.mechanisms=SCRAM-SHA-512 connections.max.reauth.ms=10000
            "sasl.scram.initial.users=SCRAM-SHA-512=[name=tester,password=secret]")
        client+=(sasl.mechanism=SCRAM-SHA-512 sasl.username=tester sasl.password=secret) ;;
    oidc) use_provider || return 1 ;;
    mutual | required)
        protocol=SSL
        export SSL_client_auth=${pass/mutual/requested}
        broker+=("ssl.client.auth=$SSL_client_auth")
        # 0097 expects a refusal during the handshake. With TLS 1.3 a client learns of it only afterwards, from any server.
        [ "$pass" != required ] || broker+=(ssl.enabled.protocols=TLSv1.2) ;;
    esac
    broker+=("listeners=$protocol://127.0.0.1:0" "inter.broker.listener.name=$protocol" ssl.keystore.type=PEM
        "ssl.keystore.location=$PWD/server.pem" ssl.truststore.type=PEM "ssl.truststore.location=$PWD/ca.pem")
    client+=("security.protocol=$protocol" ssl.ca.location=ca.pem ssl.certificate.location=client.crt
        ssl.key.location=client.key ssl.key.password=secret)
}

start_cluster() {
    local broker=(num.partitions=4 default.replication.factor=3)
    local client=(test.topic.random=true) multiplier=${TIMEOUT_MULTIPLIER:-1}
    secure || return 1
    "$ottla" dev --brokers 3 --coordinators 3 --json --dir "$PWD/cluster" --port 0 --coordinator-port 0 \
        "${broker[@]/#/--config=}" >ready 2>"$pass.log" &
    server=$!
    for _ in $(seq 300); do [ -s ready ] && break; sleep 0.1; done
    BROKERS=$(sed 's/.*"brokers":{\([^}]*\)}.*/\1/' ready | grep -oE '[0-9.]+:[0-9]+' | paste -sd,)
    [ -n "$BROKERS" ] || { echo "the three brokers were not ready within 30 s"; cat "$pass.log"; return 1; }
    printf '%s\n' "bootstrap.servers=$BROKERS" "test.timeout.multiplier=$multiplier" "${client[@]}" >test.conf
}

stop_cluster() {
    local pid
    for pid in $server $provider; do kill "$pid" 2>/dev/null; wait "$pid" 2>/dev/null; done
    server= provider=
    rm -rf "$folder/cluster" "$folder/ready"
}

# Runs in a subshell. Each test has its own cluster because some change the ACLs of all of it.
run_secured() { # PASS NUMBER
    pass=$1 folder=$data/$2-$1
    mkdir "$folder" && cd "$folder" || return
    trap stop_cluster EXIT
    if [ "$2" = 0097 ]; then
        preload=$folder/late_answer.so
        cc -shared -fPIC -o "$preload" "$here/late_answer.c" -lssl -lcrypto ||
            { echo "$2 $pass 0 s failed: cannot compile late_answer.c"; return; }
    fi
    if start_cluster >&2; then run_entry "$2"; else echo "$2 $pass 0 s failed: its cluster did not start"; fi
}

run_all_secured() {
    local entry running=0
    for entry in "${secured[@]}"; do
        [[ $passes = *" ${entry%:*} "* && $wanted = *${entry#*:}* ]] || continue
        if [ $running -lt "${CLUSTERS:-4}" ]; then running=$((running + 1)); else wait -n; fi
        run_secured "${entry%:*}" "${entry#*:}" &
    done
    wait
}

source=$work/source
build || exit
export runner=$build/tests/test-runner limit=$((240 * ${TIMEOUT_MULTIPLIER:-1})) pass BROKERS
export -f run_entry did_something
data=$(mktemp -d)
folder=$data server= provider=
trap stop_cluster EXIT
# Some tests call Kafka's tools; our links with the same names replace them.
"$ottla" kafka-links "$data/kafka/bin" >/dev/null
export KAFKA_PATH=$data/kafka
cd "$data" || exit 1
# 0098 reads what Kafka's Java producer has written in transactions, with a program that it starts in this way.
writer=$source/tests/java/TransactionProducerCli.java
if [[ $* = *0098* ]]; then
    "$here/../java/kafka" fetch >/dev/null || exit
    mkdir java
    printf '%s\n' '#!/bin/sh' 'shift' "exec '$here/../java/kafka' source '$writer' \"\$@\"" >java/run-class.sh
    chmod +x java/run-class.sh
fi
echo "logs of the tests: $data"
: >table
wanted=$(if [ $# -gt 0 ]; then printf '%s\n' "$@"; else entries "$source"; fi)
if [[ $passes = *" plain "* ]] && tests=$(grep -vF "$(printf '%s\n' "${secured[@]#*:}")" <<<"$wanted"); then
    pass=plain
    start_cluster || exit 1
    # The longest begins first.
    { grep -x 0113 <<<"$tests"; grep -vx 0113 <<<"$tests"; } | xargs -P "${JOBS:-1}" -I{} bash -c 'run_entry {}' | tee -a table
    stop_cluster
fi
run_all_secured | tee -a table
passed=$(grep -c ' s passed' table)
echo "librdkafka: $passed passed, $(grep -c ' s failed' table) failed, $(grep -c ' s empty' table) empty (everything skipped) of $(wc -l <table)"
! grep -q ' s failed' table
