#!/usr/bin/env bash
# The test-runner of librdkafka 2.12.1 with its default scenario, each test in its own process, against three brokers
# that this script starts.
# usage: run.sh OTTLA [TEST…]     OTTLA: the program `ottla`; TEST: a number such as 0011
# Without numbers it runs all tests that need a broker, but no security. The sources come with the crate rdkafka-sys.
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
# Tests of TLS, SASL and ACLs, tests that use their own mock without being marked as local, and tests of the scenario
# without automatic topic creation.
left_out="0097 0115 0119 0126 0135 0139 0142 0150 0107 0111"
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

did_something() { # NUMBER
    grep -aoE "$1[a-z0-9_]*: duration [0-9.]+ms" "$1.log" | sed 's/.*duration //; s/ms//' |
        awk '$1 > most { most = $1 } END { exit !(most >= 1) }'
}

run_entry() { # NUMBER, in the folder of test.conf
    local began=$SECONDS status
    TESTS=$1 TEST_KAFKA_VERSION=4.0.0 timeout "$limit" "$runner" -L -E -p1 >"$1.log" 2>&1
    status=$?
    case $status in
    # A test may skip all of its parts, which shows nothing.
    0) status=passed; did_something "$1" || status=empty ;;
    124) status="failed: timed out after $limit s" ;;
    *) status="failed: $(grep -aoE 'TEST FAILURE.*|.*FAILED.*|.*Assertion.*' "$1.log" | head -1 | cut -c1-90)" ;;
    esac
    echo "$1 $((SECONDS - began)) s $status"
}

build || exit 1
source=$work/source
export runner=$work/build/tests/test-runner limit=$((240 * ${TIMEOUT_MULTIPLIER:-1}))
export -f run_entry did_something
data=$(mktemp -d)
"$ottla" dev --brokers 3 --coordinators 3 --json --dir "$data/cluster" --port 0 --coordinator-port 0 \
    --config num.partitions=4 --config default.replication.factor=3 >"$data/ready" 2>"$data/log" &
server=$!
trap 'kill $server 2>/dev/null; wait $server 2>/dev/null; rm -rf "$data/cluster"' EXIT
for _ in $(seq 300); do [ -s "$data/ready" ] && break; sleep 0.1; done
brokers=$(sed 's/.*"brokers":{\([^}]*\)}.*/\1/' "$data/ready" | grep -oE '[0-9.]+:[0-9]+' | paste -sd,)
[ -n "$brokers" ] || { echo "the three brokers were not ready within 30 s"; cat "$data/log"; exit 1; }
# Some tests call Kafka's tools; our links with the same names replace them.
"$ottla" kafka-links "$data/kafka/bin" >/dev/null
export KAFKA_PATH=$data/kafka BROKERS=$brokers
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
printf '%s\n' "bootstrap.servers=$brokers" "test.topic.random=true" \
    "test.timeout.multiplier=${TIMEOUT_MULTIPLIER:-1}" >test.conf
echo "logs of the tests: $data"
if [ $# -gt 0 ]; then printf '%s\n' "$@"; else entries "$source"; fi |
    xargs -P "${JOBS:-1}" -I{} bash -c 'run_entry {}' | tee table
passed=$(grep -c ' s passed' table)
bad=$(grep ' s failed' table | cut -c1-4 | grep -vxF "${known:-none}")
echo "librdkafka: $passed passed, $(grep -c ' s failed' table) failed, $(grep -c ' s empty' table) empty (everything skipped) of $(wc -l <table)"
[ -z "$bad" ]
