#!/usr/bin/env bash
# kcat, with an old client library on purpose (Debian's has librdkafka 2.0).
# usage: run.sh FOLDER
# Installs kcat with apt-get if it is missing, which needs root.
set -u
. "$(dirname "$0")/../../harness/suite.sh"
command -v kcat >/dev/null || debian_packages kcat || exit
use_broker "${1:-}"
topic=probe$RANDOM passed=0 failed=0
timeouts=(-X socket.timeout.ms=4000 -X message.timeout.ms=6000)
check() {
  local name=$1 got=$2 want=$3
  if [ "$got" = "$want" ]; then
    passed=$((passed + 1))
  else
    failed=$((failed + 1))
    echo "FAILED $name: got [$got], expected [$want]"
  fi
}
read_all() { timeout 12 kcat -b "$address" -C -e -q "$@" 2>/dev/null; }

check metadata "$(timeout 8 kcat -b "$address" -L -J 2>/dev/null | grep -c brokers)" 1
numbers=$(seq 1 200 | md5sum)
for codec in none gzip snappy lz4 zstd; do
  seq 1 200 | timeout 12 kcat -b "$address" "${timeouts[@]}" -t "$topic-$codec" -P -z "$codec" 2>/dev/null
  check "codec-$codec" "$(read_all -t "$topic-$codec" | sort -n | md5sum)" "$numbers"
done
echo v | timeout 8 kcat -b "$address" "${timeouts[@]}" -t "$topic-headers" -P -k key -H a=1 -H b=2 2>/dev/null
check headers "$(read_all -t "$topic-headers" -f '%k %h %s')" "key a=1,b=2 v"
check offset-by-time "$(timeout 8 kcat -b "$address" -Q -t "$topic-none:0:1" 2>/dev/null | grep -c offset)" 1
seq 1 50 | timeout 10 kcat -b "$address" "${timeouts[@]}" -t "$topic-txn" -P -X transactional.id="$topic" 2>/dev/null
check transaction "$(read_all -t "$topic-txn" -X isolation.level=read_committed | wc -l)" 50
check group "$(timeout 12 kcat -b "$address" -G "g$topic" -X auto.offset.reset=earliest -c 200 -q "$topic-none" 2>/dev/null | wc -l)" 200
echo "kcat: $passed passed, $failed failed"
[ "$failed" = 0 ]
