# shellcheck shell=bash
# Reads the brokers' metrics. The chart puts these functions in front of in-sync and drained, which set $token.
set -u
# The hosts that must hold no replicas.
leaving=()

fail() { echo "$1" && exit 1; }

get() { # HOST PATH
    # Without the namespace, the name of a missing pod would be looked up on the internet, where "broker" is a top-level domain.
    local host=${1/%.broker/.broker.$NAMESPACE.svc}
    # The address of a pod on a dead node neither answers nor refuses.
    # shellcheck disable=SC2016,SC2154
    printf 'GET %s HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\nConnection: close\r\n\r\n' "$2" "$host" "$token" |
        timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/9180" && cat >&3 && exec cat <&3' "$host" 2>/dev/null
}

# Prints a line for each broker: its host and, if it answers and is registered, the number of live brokers, of its replicas, of its
# under-replicated partitions and of the cluster's offline partitions.
figures() { # HOST…
    for host; do
        get "$host" /metrics | awk -v host="$host" '
            sub(/^ottla_broker_/, "") { value[$1] = $2 + 0 }
            END {
                if (!value["registered"] || !("offline_partitions" in value)) print host
                else print host, value["brokers"], value["partitions"], value["under_replicated_partitions"], value["offline_partitions"]
            }' &
    done
    wait
}

# Fails unless every partition has a leader and all its replicas in sync. Sets $silent to the brokers that gave no figures.
check_partitions() { # HOST…
    local host live replicas under_replicated offline answered=0 most_live=1
    silent=()
    while read -r host live replicas under_replicated offline; do
        [ -n "$live" ] || { silent+=("$host") && continue; }
        if [ "$replicas" != 0 ] && [[ " ${leaving[*]} " = *" $host "* ]]; then
            fail "${host%.broker} (broker ID $((${host//[^0-9]/} + 1))) still holds replicas ($replicas)"
        fi
        [ "$under_replicated $offline" = "0 0" ] ||
            fail "$host reports: under_replicated_partitions $under_replicated, offline_partitions $offline"
        answered=$((answered + 1)) most_live=$((live > most_live ? live : most_live))
    done < <(figures "$@")
    # The others report the replicas of a broker that is down, but not the partitions that a live broker leads.
    [ "$answered" -ge "$most_live" ] || fail "no metrics from ${silent[*]:-a broker that the chart does not list}"
}

require_in_sync() { # HOST…
    check_partitions "$@"
    # The controller needs a moment to take a broker that has just gone out of its partitions.
    [ ${#silent[@]} = 0 ] || { sleep 5 && check_partitions "$@"; }
}
