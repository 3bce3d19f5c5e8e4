#!/usr/bin/env bash
# Runs the measurements of docs/reference/performance.md one after the other, on one build. It takes two to three hours on an idle
# machine with two cores. The disk models need root, and `sql` needs DuckDB. Each measurement writes RESULTS/NAME.txt, and two of
# them draw the page's charts.
# usage: all.sh BINARIES RESULTS [NAME...]
set -euo pipefail
usage="usage: all.sh BINARIES RESULTS [NAME...]"
binaries=$(cd "${1:?$usage}" && pwd)
mkdir -p "${2:?$usage}"
results=$(cd "$2" && pwd)
wanted=" ${*:3} "
cd "$(dirname "$0")"
export PYTHONDONTWRITEBYTECODE=1
ottla=(--ottla "$binaries/ottla")
kafka=(--kafka ../compat/java/kafka)
names=" "
failed=0

measure() {
    local name=$1 began=$SECONDS verdict=ok
    shift
    names+="$name "
    [[ $wanted == "  " || $wanted == *" $name "* ]] || return 0
    "$@" >"$results/$name.txt" 2>&1 || { verdict=FAILED; failed=1; }
    echo "$verdict $name ($((SECONDS - began)) s)"
}

measure throughput ./one_broker.py "${ottla[@]}" --chart "$results/performance.svg"
measure latency ./steady.py "${ottla[@]}" --mb 10 50 --chart "$results/steady.svg"
measure latency-1000 ./steady.py "${ottla[@]}" --partitions 1000 --servers ottla kafka
measure background ./steady.py "${ottla[@]}" --jobs compaction cold-reader deletion --rounds 1
measure background-lasting ./steady.py "${ottla[@]}" --jobs everything --seconds 300 --servers ottla --rounds 1 --attempts 1
measure background-3 ./steady.py "${ottla[@]}" --jobs everything --brokers 3 --mb 15 --seconds 300 --rounds 1 --attempts 1
measure replication ./compare_replication.py --binaries "$binaries" "${kafka[@]}" --only ottla --seconds 10 --warm-up 5 \
    --parts load failover --partitions 12 1200 --failover 1000
measure cpu ./replicated.py "$binaries" --seconds 4
measure distance ./production.py "${ottla[@]}" --parts kafka
measure disks ./production.py "${ottla[@]}" --awake --parts capped spinning
measure partitions ./partitions.py "${ottla[@]}" --rounds 3
measure tls ./compare_tls.py "${ottla[@]}" "${kafka[@]}" --rounds 3 --seconds 4
measure queues ./share.py "${ottla[@]}" "${kafka[@]}" --records 3000000 --members 1 10
measure transactions ./compare_transactions.py "${ottla[@]}" "${kafka[@]}" --rounds 3 --seconds 10 --intervals 10
measure coordinators ./compare_zookeeper.py --coordinator "$binaries/ottla-coordinator" --load "$binaries/zookeeper-load" \
    --seconds 2 --warm-up 1 --sessions 1024 1 --sizes 100 --works set get --kills 5 --parts throughput failover
measure adoption ./adoption.py "${ottla[@]}"
measure schemas ./schemas.py "${ottla[@]}" --rounds 3 --batches 10000
measure console ./console.py "$binaries/ottla"
measure test-clusters ./first_transaction.py "${ottla[@]}"
measure bucket ./bucket.py "$binaries/ottla" --only cold restore requests
measure mirror ./mirror.py --binaries "$binaries" --records 1500000 --parts throughput promote
measure search ./search.py "${ottla[@]}"
measure sql ./sql.py "${ottla[@]}"

for name in $wanted; do
    [[ $names == *" $name "* ]] || { echo "there is no measurement $name; choose from:$names" >&2; failed=1; }
done
exit $failed
