#!/usr/bin/env bash
# kcat produces, consumes in a group and lists the cluster, its only administrative call. It must not blame a login.
# usage: first_calls_kcat.sh HOST:PORT,…
set -euo pipefail
errors=$(mktemp)
trap 'rm "$errors"' EXIT
topic=first-$$
call() { kcat ${KCAT_PROPERTIES:+-F "$KCAT_PROPERTIES"} -b "$bootstrap" "$@" 2>>"$errors" || { cat "$errors" >&2 && false; }; }
bootstrap=$1
echo one | call -P -t "$topic"
[ "$(call -o beginning -c 1 -G "$topic" "$topic")" = one ]
[[ $(call -L) = *"2 brokers"*"$topic"* ]]
# kcat also reports a login that its own exit has cut short.
! grep 'SASL authentication' "$errors" | grep -v 'Broker handle destroyed'
