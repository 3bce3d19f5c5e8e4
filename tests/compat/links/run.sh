#!/usr/bin/env bash
# Compares our links with Apache Kafka's tools of the same names: output, errors and exit code of each call, on the same
# cluster of Ottla, with one broker and with three. allowed.tsv lists the intended differences with their reasons.
# usage: run.sh FOLDER [KEEP]     KEEP: a folder that keeps both outputs of each call
# BROKERS=1 and PARTS=groups run only a part.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
kafka=$here/../java/kafka
work=$(mktemp -d)
keep=${2:-$work/keep}
pids=()
stop() { # The newest process first: consumers that leave a group need its broker.
    for ((at = ${#pids[@]} - 1; at >= 0; at--)); do kill "${pids[at]}" 2>/dev/null && wait "${pids[at]}" 2>/dev/null || true; done
    pids=()
}
trap 'stop; cp "$work"/*.log "$keep" 2>/dev/null || true; rm -rf "$work"' EXIT
"$kafka" fetch >/dev/null || exit $?
command -v kcat >/dev/null || debian_packages kcat
export KAFKA_TIER=1 KAFKA_HEAP_OPTS=-Xmx256M
mkdir -p "$keep"
"$ottla" kafka-links "$work/links" >/dev/null

grep -v '^#' "$here/allowed.tsv" | grep . >"$work/allowed" || true
if grep -vP '^[^\t]+\t+\S' "$work/allowed"; then echo "allowed.tsv: these lines have no reason"; exit 1; fi
equal=0 explained=0 refused=0

link() { timeout 60 "$work/links/kafka-$1.sh" "${@:2}"; }
real() { timeout 60 "$kafka" "$@"; }

# Removes what differs between two calls anyway: numbers that change with time or with the broker that answers, log
# lines and stack traces of Java, and the widths of columns (the real tools also count columns that they hide).
shown() { # KIND of output
    sed -E -e '/^\[[0-9-]{10} [0-9:,]{12}\] (INFO|WARN|ERROR)/d' \
        -e '/^org\.apache\.kafka\.common\.errors\./d' -e '/^\tat /d' \
        -e 's/^((High|Low)Watermark|LeaderEpoch|MaxFollowerLag|MaxFollowerLagTimeMs):.*/\1: N/' \
        -e '/^\t?(Caused by: |Suppressed: |java\.util\.concurrent\.)/d' -e '/^ \(org\.apache\.kafka\.tools\./d' \
        -e 's/[0-9]+ ms ago/N ms ago/g' -e 's/\b1[78][0-9]{11}\b/TIME/g' -e 's/[ \t]+/ /g' -e 's/ $//' \
        -e 's/^(__consumer_offsets:[0-9]+):[0-9]+$/\1:N/' -e 's/^([0-9]+ [^ ]+) .* Observer$/\1 Observer/' \
        -e 's/^([0-9]+ [^ ]+) [0-9]+ (.* Leader)$/\1 N \2/' \
        -e 's/([A-Z][A-Za-z]+ [0-9]+ TIME) [0-9]+/\1 N/' |
        if [ "$1" = unordered ]; then sort; else cat; fi
}
result() { # SIDE KIND ARGS...
    local code=0
    "$1" "${@:3}" >"$work/out" 2>"$work/err" || code=$?
    shown "$2" <"$work/out"
    shown "$2" <"$work/err" | sed -e '/^org\.apache\.kafka\.tools\.AdminCommandFailedException: /d' -e '/^Waiting for /d' \
        -e '/^Note: with these offsets /d' -e '/^Note: .* has no offset /d' -e '/^Warning: nothing was deleted: /d' \
        -e '/^Warning: not all configs were checked /d' \
        -e '/^Warning: .* has no effect /d' -e '/^Warning: .* exceeds the replication factor, /d' -e '/^$/d' -e 's/^/stderr: /'
    [ "$code" = 0 ] || echo "exit code $code"
}
check() { # KIND NAME ARGS...
    local name="$2" file="$keep/$brokers ${2//\//_}"
    result real "$1" "${@:3}" >"$file.kafka"
    result link "$1" "${@:3}" >"$file.ottla"
    if cmp -s "$file.kafka" "$file.ottla"; then
        equal=$((equal + 1))
        grep -qP "^\Q$name\E\t" "$work/allowed" || return 0
        echo "allowed difference that does not occur: $name"
        refused=$((refused + 1))
    elif grep -qP "^\Q$name\E\??\t" "$work/allowed"; then
        explained=$((explained + 1))
    else
        refused=$((refused + 1))
        echo "$name, $brokers brokers (< Kafka's tool, > our link)"
        diff "$file.kafka" "$file.ottla" | sed 's/^/    /' || true
    fi
}
ordered() { check ordered "$1" "${@:2}"; }
unordered() { check unordered "$1" "${@:2}"; }

until_shown() { # TEXT ARGS... of a link
    for _ in $(seq 600); do
        ! link "${@:2}" 2>&1 | grep -q "$1" || return 0
        sleep 0.2
    done
    echo "timed out after 120 s: ${*:2} does not show $1"
    exit 1
}

begin() { # Starts $brokers brokers and creates two topics, records, and groups with and without members.
    start_dev "$work/dev-$brokers" --brokers "$brokers"
    pids+=("$dev_pid")
    at=(--bootstrap-server "$address")
    link topics "${at[@]}" --create --topic links-a --partitions 3 --config retention.ms=86400000 \
        --replication-factor $((brokers > 1 ? 2 : 1)) >/dev/null
    link topics "${at[@]}" --create --topic links.b --partitions 1 --replication-factor 1 >/dev/null 2>&1
    seq 6 | link console-producer "${at[@]}" --topic links-a >/dev/null
    seq 4 | link console-producer "${at[@]}" --topic links.b >/dev/null
    link console-consumer "${at[@]}" --topic links.b --group empty --from-beginning --max-messages 4 >/dev/null 2>&1
    for protocol in classic consumer; do
        "$kafka" console-consumer "${at[@]}" --topic links-a --group "live-$protocol" --from-beginning \
            --command-property "group.protocol=$protocol" >/dev/null 2>"$work/live-$protocol" &
        pids+=($!)
    done
    "$kafka" console-consumer "${at[@]}" --topic links.b --group fixed --command-property group.instance.id=first \
        >/dev/null 2>"$work/fixed" &
    pids+=($!)
    for group in live-classic live-consumer fixed; do
        until_shown Stable consumer-groups "${at[@]}" --describe --group $group --state
        until_shown " 0  *[^ ]\{20\}" consumer-groups "${at[@]}" --describe --group $group
    done
}

groups() {
    unordered "consumer-groups list" consumer-groups "${at[@]}" --list
    unordered "consumer-groups list, state" consumer-groups "${at[@]}" --list --state
    unordered "consumer-groups list, type" consumer-groups "${at[@]}" --list --type
    unordered "consumer-groups list, empty" consumer-groups "${at[@]}" --list --state Empty
    for group in empty live-classic live-consumer fixed; do
        for flags in "" --members "--members --verbose" --offsets "--offsets --verbose" --state "--state --verbose"; do
            # shellcheck disable=SC2086
            ordered "consumer-groups describe $group $flags" consumer-groups "${at[@]}" --describe --group $group $flags
        done
    done
    unordered "consumer-groups describe all" consumer-groups "${at[@]}" --describe --all-groups
    ordered "consumer-groups describe nowhere" consumer-groups "${at[@]}" --describe --group nowhere
    for to in --to-earliest --to-latest --to-current "--to-offset 2" "--shift-by -1" "--by-duration P1D" \
        "--to-datetime 2020-01-01T00:00:00.000"; do
        # shellcheck disable=SC2086
        ordered "consumer-groups reset $to" consumer-groups "${at[@]}" --reset-offsets --group empty --all-topics $to --dry-run
    done
    ordered "consumer-groups reset, one" consumer-groups "${at[@]}" --reset-offsets --group empty --topic links-a:0 --to-latest --dry-run
    ordered "consumer-groups reset, export" consumer-groups "${at[@]}" --reset-offsets --group empty --topic links-a:0,1 --to-latest --dry-run --export
    ordered "consumer-groups reset, in use" consumer-groups "${at[@]}" --reset-offsets --group live-classic --topic links-a --to-latest --dry-run
    ordered "consumer-groups delete, in use" consumer-groups "${at[@]}" --delete --group live-classic
    ordered "consumer-groups delete nowhere" consumer-groups "${at[@]}" --delete --group nowhere
    ordered "consumer-groups delete-offsets, in use" consumer-groups "${at[@]}" --delete-offsets --group live-classic --topic links-a
    unordered "groups list" groups "${at[@]}" --list
    unordered "groups list, consumer" groups "${at[@]}" --list --consumer
    unordered "groups list, type" groups "${at[@]}" --list --group-type classic
    unordered "groups list, protocol" groups "${at[@]}" --list --protocol consumer
}

partitions() {
    for flags in "--topic links-a" "--topic links.b" "--under-replicated-partitions" "--unavailable-partitions" \
        "--topics-with-overrides" "--at-min-isr-partitions" "--topic nowhere"; do
        # shellcheck disable=SC2086
        unordered "topics describe $flags" topics "${at[@]}" --describe $flags
    done
    ordered "topics describe by ID" topics "${at[@]}" --describe \
        "--topic-id=$(link topics "${at[@]}" --describe --topic links.b | sed -n 's/.*TopicId: \([^\t]*\).*/\1/p')"
    ordered "topics describe, no such ID" topics "${at[@]}" --describe --topic-id BBBBBBBBBBBBBBBBBBBBBA
    ordered "topics list" topics "${at[@]}" --list
    for flags in "" "--topic links-a" "--topic links.*" "--topic links-a --partitions 1,2" "--topic-partitions links-a:0,links.b" \
        "--topic-partitions links.*:1-3" "--topic-partitions links-a:-1,links-a:2-" \
        "--topic links-a --time earliest" "--topic links-a --time -1" "--topic links-a --time max-timestamp" \
        "--topic links-a --time 0" "--topic links-a --time 4000000000000" "--topic nowhere" "--exclude-internal-topics"; do
        # shellcheck disable=SC2086
        ordered "get-offsets $flags" get-offsets "${at[@]}" $flags
    done
    ordered "log-dirs, a topic" log-dirs "${at[@]}" --describe --topic-list links.b
    ordered "log-dirs, a broker" log-dirs "${at[@]}" --describe --broker-list 1 --topic-list links.b
    ordered "log-dirs, no such broker" log-dirs "${at[@]}" --describe --broker-list 9
    local file="$work/moves.json"
    echo '{"version":1,"partitions":[{"topic":"links.b","partition":0,"replicas":[1],"log_dirs":["any"]}]}' >"$file"
    ordered "reassign-partitions verify" reassign-partitions "${at[@]}" --verify --reassignment-json-file "$file" --preserve-throttles
    ordered "reassign-partitions verify, throttles" reassign-partitions "${at[@]}" --verify --reassignment-json-file "$file"
    ordered "reassign-partitions list" reassign-partitions "${at[@]}" --list
    echo '{"partitions":[{"topic":"links-a","partition":0,"offset":1},{"topic":"links.b","partition":0,"offset":2}],"version":1}' >"$file"
    unordered "delete-records" delete-records "${at[@]}" --offset-json-file "$file"
    echo '{"partitions":[{"topic":"links.b","partition":0,"offset":999}],"version":1}' >"$file"
    ordered "delete-records, beyond the end" delete-records "${at[@]}" --offset-json-file "$file"
    ordered "leader-election, all" leader-election "${at[@]}" --election-type preferred --all-topic-partitions
    ordered "leader-election, one" leader-election "${at[@]}" --election-type preferred --topic links.b --partition 0
    ordered "leader-election, unclean" leader-election "${at[@]}" --election-type unclean --topic links.b --partition 0
    ordered "leader-election, nowhere" leader-election "${at[@]}" --election-type preferred --topic nowhere --partition 0
}

cluster() {
    unordered "features describe" features "${at[@]}" describe
    ordered "cluster id" cluster cluster-id "${at[@]}"
    ordered "cluster id, short flag" cluster cluster-id -b "$address"
    unordered "cluster endpoints" cluster list-endpoints "${at[@]}"
    ordered "metadata-quorum status" metadata-quorum "${at[@]}" describe --status
    unordered "metadata-quorum replication" metadata-quorum "${at[@]}" describe --replication --human-readable
    unordered "configs, a topic" configs "${at[@]}" --describe --entity-type topics --entity-name links-a
    unordered "configs, a topic, all" configs "${at[@]}" --describe --entity-type topics --entity-name links-a --all
    unordered "configs, a broker" configs "${at[@]}" --describe --entity-type brokers --entity-name 1
    local group=(--entity-type groups --entity-name empty) logger=(--entity-type broker-loggers --entity-name 1)
    ordered "configs, no such topic" configs "${at[@]}" --describe --topic nowhere
    ordered "configs, unset what is not set" configs "${at[@]}" --alter "${group[@]}" --delete-config consumer.session.timeout.ms
    ordered "configs, set for a group" configs "${at[@]}" --alter "${group[@]}" --add-config consumer.session.timeout.ms=50000
    ordered "configs, a group" configs "${at[@]}" --describe "${group[@]}"
    unordered "configs, groups" configs "${at[@]}" --describe --entity-type groups
    ordered "configs, no such client metrics" configs "${at[@]}" --describe --client-metrics nowhere
    ordered "configs, set for a logger" configs "${at[@]}" --alter "${logger[@]}" --add-config root=ERROR
    ordered "configs, no such logger" configs "${at[@]}" --alter "${logger[@]}" --add-config nowhere=ERROR
    ordered "configs, no such level" configs "${at[@]}" --alter "${logger[@]}" --add-config root=loud
}

transactions() { # One transaction is committed, another stays open until the cluster stops.
    "$ottla" produce links.b -b "$address" --transactional-id links-whole <<<whole 2>/dev/null
    local input="$work/input-$brokers"
    mkfifo "$input"
    exec 9<>"$input"
    "$ottla" produce links.b -b "$address" --transactional-id links-open --transaction-timeout-ms 600000 \
        <"$input" 2>/dev/null &
    pids+=($!)
    echo open >&9
    until_shown CompleteCommit transactions "${at[@]}" list
    until_shown Ongoing transactions "${at[@]}" list
    unordered "transactions list" transactions "${at[@]}" list
    unordered "transactions list, pattern" transactions "${at[@]}" list --transactional-id-pattern "links-o.*"
    unordered "transactions list, duration" transactions "${at[@]}" list --duration-filter 3600000
    unordered "transactions list, any duration" transactions "${at[@]}" list --duration-filter -1
    unordered "transactions list, no such ID" transactions "${at[@]}" list --transactional-id-pattern links
    ordered "transactions list, invalid pattern" transactions "${at[@]}" list --transactional-id-pattern "("
    ordered "transactions describe" transactions "${at[@]}" describe --transactional-id links-whole
    ordered "transactions describe, open" transactions "${at[@]}" describe --transactional-id links-open
    ordered "transactions describe nowhere" transactions "${at[@]}" describe --transactional-id nowhere
    local partition=(--topic links.b --partition 0)
    unordered "transactions describe-producers" transactions "${at[@]}" describe-producers "${partition[@]}"
    local replica
    replica=$(link topics "${at[@]}" --describe --topic links.b | sed -n 's/.*Replicas: *\([0-9]*\).*/\1/p')
    unordered "transactions describe-producers, a replica" transactions "${at[@]}" describe-producers --broker-id "$replica" "${partition[@]}"
    ordered "transactions find-hanging" transactions "${at[@]}" find-hanging --topic links.b
    ordered "transactions find-hanging, a partition" transactions "${at[@]}" find-hanging "${partition[@]}"
    ordered "transactions find-hanging, everywhere" transactions "${at[@]}" find-hanging
    ordered "transactions find-hanging, a broker" transactions "${at[@]}" find-hanging --broker-id 1 --max-transaction-timeout 0
    ordered "transactions find-hanging, no topic" transactions "${at[@]}" find-hanging --broker-id 1 --partition 0
    ordered "transactions abort, none named" transactions "${at[@]}" abort "${partition[@]}"
    ordered "transactions abort, not there" transactions "${at[@]}" abort "${partition[@]}" --start-offset 999
    local id epoch
    read -r id epoch < <(link transactions "${at[@]}" describe --transactional-id links-open | awk '/links-open/ { print $3, $4 }')
    local producer=(--producer-id "$id")
    ordered "transactions abort, no epoch" transactions "${at[@]}" abort "${partition[@]}" "${producer[@]}"
    producer+=(--producer-epoch "$epoch")
    ordered "transactions abort, no coordinator" transactions "${at[@]}" abort "${partition[@]}" "${producer[@]}"
    ordered "transactions abort" transactions "${at[@]}" abort "${partition[@]}" "${producer[@]}" --coordinator-epoch 1000
    ordered "transactions abort, old coordinator" transactions "${at[@]}" abort "${partition[@]}" "${producer[@]}" --coordinator-epoch 999
    unordered "transactions describe-producers, aborted" transactions "${at[@]}" describe-producers "${partition[@]}"
    ordered "transactions forceTerminate" transactions "${at[@]}" forceTerminateTransaction --transactionalId links-whole
    ordered "transactions forceTerminate, new" transactions "${at[@]}" forceTerminateTransaction --transactionalId links-new
}

queues() { # After the parts that list all topics: share groups create an internal one.
    link topics "${at[@]}" --create --topic links-jobs --partitions 1 >/dev/null
    seq 4 | link console-producer "${at[@]}" --topic links-jobs >/dev/null
    local tool=(share-groups "${at[@]}") group flags
    for group in idle-queue live-queue peek; do
        link "${tool[@]}" --reset-offsets --group $group --topic links-jobs --to-earliest --execute >/dev/null
    done
    "$work/links/kafka-console-share-consumer.sh" "${at[@]}" --topic links-jobs --group live-queue >/dev/null 2>&1 &
    pids+=($!)
    until_shown ' 0$' "${tool[@]}" --describe --group live-queue
    # Both tools release what they print, so both get the same records.
    ordered "console-share-consumer" console-share-consumer "${at[@]}" --topic links-jobs --group peek --release --max-messages 2 \
        --formatter-property print.offset=true
    until_shown Empty "${tool[@]}" --describe --group peek --state
    unordered "share-groups list, stable" "${tool[@]}" --list --state stable
    for flags in idle-queue "idle-queue --state" "live-queue --verbose" "live-queue --members --verbose" "live-queue --state --verbose"; do
        # shellcheck disable=SC2086
        ordered "share-groups describe $flags" "${tool[@]}" --describe --group $flags
    done
    ordered "share-groups describe nowhere" "${tool[@]}" --describe --group nowhere
    for flags in "--all-topics --to-latest" "--topic links-jobs:0 --to-offset 2 --export"; do
        # shellcheck disable=SC2086
        ordered "share-groups reset $flags" "${tool[@]}" --reset-offsets --group idle-queue $flags --dry-run
    done
    ordered "share-groups reset, in use" "${tool[@]}" --reset-offsets --group live-queue --all-topics --to-latest --dry-run
    ordered "share-groups delete, in use" "${tool[@]}" --delete --group live-queue
    ordered "share-groups delete, another kind" "${tool[@]}" --delete --group empty
    ordered "share-groups delete-offsets, in use" "${tool[@]}" --delete-offsets --group live-queue --topic links-jobs
    unordered "groups list, share" groups "${at[@]}" --list --share
}

streams() {
    local tool=(streams-groups "${at[@]}") flags
    "$kafka" source "$here/StreamsMember.java" "${at[1]}" links.b >"$work/streams-member.log" 2>&1 &
    pids+=($!)
    until_shown ACTIVE "${tool[@]}" --describe --group live-streams --members
    "$ottla" groups reset empty-streams -b "${at[1]}" --topic links.b --to latest --execute >/dev/null
    unordered "streams-groups list, state" "${tool[@]}" --list --state
    for flags in --verbose "--members --verbose" "--state --verbose"; do
        # shellcheck disable=SC2086
        ordered "streams-groups describe $flags" "${tool[@]}" --describe --group live-streams $flags
    done
    ordered "streams-groups describe, empty" "${tool[@]}" --describe --group empty-streams --state
    ordered "streams-groups describe nowhere" "${tool[@]}" --describe --group nowhere
    for flags in "--all-input-topics --to-earliest" "--input-topic links.b:0 --shift-by -1 --export"; do
        # shellcheck disable=SC2086
        ordered "streams-groups reset $flags" "${tool[@]}" --reset-offsets --group empty-streams $flags --dry-run
    done
    ordered "streams-groups reset, in use" "${tool[@]}" --reset-offsets --group live-streams --all-input-topics --to-latest --dry-run
    ordered "streams-groups delete, in use" "${tool[@]}" --delete --group live-streams
    ordered "streams-groups delete, another kind" "${tool[@]}" --delete --group empty
    unordered "groups list, streams" groups "${at[@]}" --list --streams
}

internals() { # After the parts that write the internal topics. The tools read a copy, which does not grow meanwhile.
    local topic decoder formatters file formatter
    while read -r topic decoder formatters <&3; do
        link topics "${at[@]}" --create --topic "copy$topic" --replica-assignment 1 >/dev/null
        "$ottla" consume "$topic" -b "$address" -f -e --json |
            "$ottla" produce "copy$topic" -b "$address" --input-format json --partition 0 --quiet
        file=$(echo "$work/dev-$brokers/broker-1/copy$topic"-0/*.log)
        ordered "dump-log $decoder" dump-log --files "$file" "--$decoder-decoder"
        for formatter in $formatters; do
            ordered "console-consumer $formatter" console-consumer "${at[@]}" --topic "copy$topic" --partition 0 --offset 0 \
                --max-messages "$(link get-offsets "${at[@]}" --topic "copy$topic" | cut -d: -f3)" \
                --formatter "org.apache.kafka.tools.consumer.${formatter}MessageFormatter"
        done
    done 3<<-'END'
		__consumer_offsets offsets Offsets GroupMetadata ShareGroup
		__transaction_state transaction-log TransactionLog
		__share_group_state share-group-state group.share.ShareGroupState
	END
}

assignors() { # The link shares a group with Java and with librdkafka. The first member leads, and computes the assignment.
    local pair other order group members member started=()
    for pair in Range:range RoundRobin:roundrobin CooperativeSticky:cooperative-sticky Sticky:; do
        for other in java ${pair#*:}; do
            for order in "link $other" "$other link"; do
                group=${pair%:*}-${order// /-} members=0
                local words=("${at[@]}" --topic links-a --group "$group")
                local class=partition.assignment.strategy=org.apache.kafka.clients.consumer.${pair%:*}Assignor
                for member in $order; do
                    case $member in
                    link) "$work/links/kafka-console-consumer.sh" "${words[@]}" &>/dev/null & ;;
                    java) "$kafka" console-consumer "${words[@]}" --command-property "$class" &>/dev/null & ;;
                    *) kcat -b "$address" -G "$group" -X "partition.assignment.strategy=$other" links-a &>/dev/null & ;;
                    esac
                    pids+=($!) started+=($!) members=$((members + 1))
                    for count in $([ $members = 1 ] && echo 3 || echo 1 2); do
                        until_shown " $count *$" consumer-groups "${at[@]}" --describe --group "$group" --members
                    done
                done
                kill "${started[@]}"
                started=() equal=$((equal + 1))
            done
        done
    done
    # Only the leader notices when a topic of another member grows.
    link topics "${at[@]}" --create --topic links-grown --partitions 1 >/dev/null
    "$work/links/kafka-console-consumer.sh" "${at[@]}" --topic links-a --group grown &>/dev/null &
    pids+=($!)
    until_shown " 3 *$" consumer-groups "${at[@]}" --describe --group grown --members
    "$kafka" console-consumer "${at[@]}" --topic links-grown --group grown &>/dev/null &
    pids+=($!)
    until_shown " 1 *$" consumer-groups "${at[@]}" --describe --group grown --members
    link topics "${at[@]}" --alter --topic links-grown --partitions 2
    until_shown " 2 *$" consumer-groups "${at[@]}" --describe --group grown --members
}

security() { # On a cluster of its own, with TLS and SCRAM. Each change is made by one tool and undone by the other.
    local dir=$work/secure-$brokers
    local address
    start_dev "$dir" --secure --brokers "$brokers"
    pids+=("$dev_pid")
    local file=$dir/secure/client.properties
    local at=(--bootstrap-server "$(sed -n 's/^bootstrap.servers=//p' "$file")" --command-config "$file")
    local producer=(--allow-principal User:alice --producer --topic orders)
    local denial=(--deny-principal User:bob --deny-host 192.0.2.1 --operation Read --group g- --resource-pattern-type prefixed)
    real acls "${at[@]}" --add "${denial[@]}" >/dev/null
    link acls "${at[@]}" --add "${producer[@]}" >/dev/null
    unordered "acls add, existing" acls "${at[@]}" --add "${denial[@]}"
    unordered "acls list" acls "${at[@]}" --list
    unordered "acls list, a principal" acls "${at[@]}" --list --principal User:alice
    ordered "acls list, match" acls "${at[@]}" --list --group g-1 --resource-pattern-type match
    link acls "${at[@]}" --remove --force "${denial[@]}"
    real acls "${at[@]}" --remove --force "${producer[@]}"
    ordered "acls list, none" acls "${at[@]}" --list
    ordered "configs, a credential" configs "${at[@]}" --alter --user alice --add-config 'SCRAM-SHA-512=[iterations=8192,password=p]'
    unordered "configs, credentials" configs "${at[@]}" --describe --entity-type users
    real delegation-tokens "${at[@]}" --create --max-life-time-period -1 --renewer-principal User:alice >/dev/null
    ordered "delegation-tokens describe" delegation-tokens "${at[@]}" --describe --owner-principal User:admin
}

python3 "$here/flags.py" "$kafka" "$work/links" || refused=1
for brokers in ${BROKERS:-1 3}; do
    begin
    for part in ${PARTS:-groups partitions cluster transactions queues streams internals assignors security}; do "$part"; done
    stop
done
echo "$equal calls equal, $explained allowed differences, $refused not allowed"
[ "$refused" = 0 ]
