#!/usr/bin/env bash
# Starts Flink's SQL gateway, and a prompt for your own statements. All ends with the prompt.
#
# usage: gateway.sh              with a new cluster that has the tables orders and customers
#        gateway.sh HOST:PORT    with your cluster, and without tables
#
# GATEWAY_PORT sets the gateway's port (default: a free one).
if [ $# -gt 1 ] || [[ ${1:-} = -* ]]; then
    sed -n '2,7s/^# \{0,1\}//p' "$0" >&2
    exit 2
fi
called_in=$PWD
. "$(dirname "$0")/../common.sh"

# Flink would take a minute to notice, and not name the address.
is_reachable() { # HOST:PORT,...
    local address host
    for address in ${1//,/ }; do
        host=${address%:*}
        ! (: <>"/dev/tcp/${host//[][]/}/${address##*:}") 2>/dev/null || return 0
    done
    return 1
}
[ $# = 0 ] || [[ $1 =~ :[0-9]+$ ]] || { echo "expected the HOST:PORT of a broker, not $1" >&2; exit 2; }
[ $# = 0 ] || is_reachable "$1" || { echo "cannot connect to a broker at $1" >&2; exit 1; }
use_java

if [ $# = 1 ]; then
    export OTTLA_BOOTSTRAP_SERVER=$1
    setup=/dev/null
else
    start_ottla
    for topic in orders customers; do
        ottla topics create "$topic" --partitions 1 >/dev/null
        ottla produce "$topic" "$topic.txt" --key-separator ' ' --quiet
    done
    setup=gateway.sql
fi

[ -t 0 ] && terminal=true || terminal=false
java+=("-Dterminal=$terminal")
mkfifo "$scratch/gateway"
# Paths in statements start at the user's folder.
(cd "$called_in" && exec "${java[@]}" -Djava.io.tmpdir="$scratch" Gateway "${GATEWAY_PORT:-0}") >"$scratch/gateway" 2>"$scratch/flink.log" &
exec 4<"$scratch/gateway"
read -r url cluster <&4

{
    echo "Brokers: $OTTLA_BOOTSTRAP_SERVER"
    echo "Gateway: $url"
    echo "Log:     $scratch/flink.log"
    echo "End each statement with a semicolon. Ctrl-D or Ctrl-C ends the prompt, the gateway and its jobs."
} >&2
# Ctrl-C is no failure, whose logs would be shown.
trap 'rm -f "$scratch"/*.log; exit 130' INT
status=0
"${java[@]}" -Dfile.encoding=UTF-8 -Dstdout.encoding=UTF-8 Prompt "$url" "$cluster" "$setup" || status=$?
# The prompt has said what was wrong with a statement. The logs help only if the gateway has ended.
! kill -0 $! 2>/dev/null || rm -f "$scratch"/*.log
exit $status
