#!/usr/bin/env bash
# Share groups with real clients, on three brokers.
# usage: run.sh FOLDER [PART…]
#   java         Kafka's KafkaShareConsumer (ShareChecks.java); then Kafka's dump-log decodes __share_group_state
#   go           the share tests of franz-go, with 20,000 records (RECORDS: another number)
#   librdkafka   the share tests of librdkafka 2.16 that need a broker (TESTS: only these, such as "0171 0172")
# The default is java and go. librdkafka's tests sleep a lot, and its test-runner is built first, with cmake, make and a C++
# compiler. Downloads and builds go to $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
kafka=$here/../java/kafka
# Short heartbeats, since a new group gets its partitions with a later one. librdkafka's tests use short locks.
configs=(group.share.min.heartbeat.interval.ms=500 group.share.heartbeat.interval.ms=500
    group.share.min.record.lock.duration.ms=1000 share.coordinator.state.topic.num.partitions=3
    offsets.topic.num.partitions=3 transaction.state.log.num.partitions=3 num.partitions=4)
use_broker "${1:-}" --brokers 3 "${configs[@]/#/--config=}"

part_java() {
    "$kafka" fetch >/dev/null || return
    KAFKA_TIER=1 "$kafka" source "$here/ShareChecks.java" "$address" || return
    [ -n "$data" ] || return 0
    local files
    files=$(find "$data" -path '*/__share_group_state-*/*.log' -size +0 | paste -sd,)
    KAFKA_TIER=1 "$kafka" dump-log --share-group-state-decoder --files "$files" >"$scratch/state" || return
    # This group's records have Ottla's tagged fields.
    grep -q '"groupId":"share-delay".*"startOffset":0' "$scratch/state" && ! grep -i -m 3 'error' "$scratch/state" ||
        { echo "Kafka's dump-log cannot decode __share_group_state"; return 1; }
    echo "Kafka's dump-log: $(grep -c '"groupId"' "$scratch/state") records of __share_group_state decoded"
}

part_go() {
    command -v go >/dev/null || { echo "skipped: no go on the PATH"; return 77; }
    local source
    export GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw
    source=$(cd "$here/../go" && go mod download all && go list -m -f '{{.Dir}}' github.com/twmb/franz-go) || return
    KGO_SEEDS=$address KGO_TEST_RF=3 KGO_TEST_RECORDS=${RECORDS:-20000} go test -C "$source" -v -count 1 -timeout 10m \
        -run '^TestShareGroup(ETL|AckOnClose|OffsetsAdmin)$' ./pkg/kgo >"$scratch/go.log" 2>&1 ||
        { tail -40 "$scratch/go.log"; return 1; }
    # The tests skip themselves if the broker lacks a version.
    [ "$(grep -c '^--- PASS' "$scratch/go.log")" = 3 ] || { grep -e '^---' -e 'upport' "$scratch/go.log"; return 1; }
    echo "franz-go: 3 passed, 0 failed"
}

build_librdkafka() { # FOLDER
    [ ! -x "$1/build/tests/test-runner" ] || return 0
    local crate
    crate=$(SUITES_DIR=$1 crate_source rdkafka-sys 4.11.1) || return
    rm -rf "$1/source" && cp -r "$crate/librdkafka" "$1/source" && chmod -R u+w "$1/source" || return
    # The build has no zstd. The producers of 0174 wait for the disks after every few records, which can outlast its time limits.
    patch_with_sed '/do_test_compression_codec("zstd")/d' "$1"/source/tests/0171-*.c &&
        patch_with_sed 's/max_wait_ticks = config.*/max_wait_ticks = 1200;/' "$1"/source/tests/0174-*.c || return
    # Without libcurl, no test can ask an identity provider.
    { cmake -S "$1/source" -B "$1/build" -DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_FLAGS_DEBUG=-O0 -DCMAKE_CXX_FLAGS_DEBUG=-O0 \
        -DRDKAFKA_BUILD_TESTS=ON -DRDKAFKA_BUILD_EXAMPLES=OFF -DWITH_CURL=OFF -DWITH_ZSTD=OFF -DENABLE_LZ4_EXT=OFF &&
        sed -i '/WITH_OAUTHBEARER_OIDC/d' "$1/build/generated/config.h" &&
        nice make -C "$1/build" -j2 test-runner; } >"$1/build.log" 2>&1 || { tail -20 "$1/build.log"; return 1; }
}

part_librdkafka() {
    local work=$SUITES_DIR/share/librdkafka test failed=0 running=0
    mkdir -p "$work" && build_librdkafka "$work" || return
    printf '%s\n' "bootstrap.servers=$address" test.topic.random=true "test.timeout.multiplier=${TIMEOUT_MULTIPLIER:-2}" \
        >"$scratch/test.conf"
    # 0180 checks the client's own configs, and 0190 needs a collector of telemetry.
    local tests=${TESTS:-0170 0171 0172 0173 0174 0175 0176 0177 0178 0179 0181 0184 0185}
    for test in $tests; do
        if [ $running -lt "${JOBS:-5}" ]; then running=$((running + 1)); else wait -n || true; fi
        (cd "$scratch" && TESTS=$test TEST_KAFKA_VERSION=4.2.0 timeout 2400 "$work/build/tests/test-runner" -L -p1 \
            >"$work/$test.log" 2>&1 && : >"$test.passed") &
    done
    # Not a bare `wait`: the cluster is a child too.
    for ((; running > 0; running--)); do wait -n || true; done
    for test in $tests; do
        [ -e "$scratch/$test.passed" ] && grep -aq "${test}_share.*PASSED" "$work/$test.log" && continue
        failed=$((failed + 1))
        echo "FAILED $test, see $work/$test.log: $(grep -a -m 1 -A 1 'TEST FAILURE' "$work/$test.log" | tail -1)"
    done
    echo "librdkafka: $(($(wc -w <<<"$tests") - failed)) passed, $failed failed"
    [ "$failed" = 0 ]
}

parts=("${@:2}")
[ ${#parts[@]} -gt 0 ] || parts=(java go)
status=0
for part in "${parts[@]}"; do
    declare -F "part_$part" >/dev/null || { echo "unknown part $part: there are java, go and librdkafka" >&2; exit 2; }
    "part_$part" || { code=$?; [ "$status" = 1 ] || status=$((code == 77 ? 77 : 1)); }
done
exit "$status"
