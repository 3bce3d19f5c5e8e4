#!/usr/bin/env bash
# kcat produces, consumes in a group and lists the cluster, its only administrative call. It must not blame a login.
# usage: first_calls_kcat.sh HOST:PORT,…
set -euo pipefail
errors=$(mktemp)
trap 'rm "$errors"' EXIT
topic=first-$$
bootstrap=$1

# librdkafka dials the first address while it still reads the list. If that refusal comes first, kcat ends without having reached
# any server, and counts only one. No other failure is tried again.
call() {
    local said
    for _ in 1 2 3 4 5 6 7 8; do
        said=$(wc -c <"$errors")
        kcat ${KCAT_PROPERTIES:+-F "$KCAT_PROPERTIES"} -b "$bootstrap" "$@" <<<one 2>>"$errors" && return
        [[ $(tail -c +$((said + 1)) "$errors") = *"${bootstrap%%,*} failed: Connection refused"*" 1/1 brokers are down"* ]] || break
    done
    cat "$errors" >&2
    return 1
}

call -P -t "$topic"
[ "$(call -o beginning -c 1 -G "$topic" "$topic")" = one ]
[[ $(call -L) = *"2 brokers"*"$topic"* ]]
# kcat also reports a login that its own exit has cut short.
! grep 'SASL authentication' "$errors" | grep -v 'Broker handle destroyed'
