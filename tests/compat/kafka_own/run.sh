#!/usr/bin/env bash
# Runs Apache Kafka's own integration tests, as Maven Central has them, against Ottla. See README.md.
#
# usage: run.sh FOLDER [FAMILY…]   the lists in families/; without a name, all but `sample`
#        run.sh kafka FAMILY…      the same against Kafka's own broker, to see whether a test is sound
#
#   ONLY=REGEX   runs only the tests whose CLASS#METHOD contains a match
#   RESUME=1     keeps the results of an earlier run, and runs what they lack and what failed unexpectedly
#   WORKERS=N    classes that run side by side (default: 6)
#   OUT=FOLDER   for the results (default: $SUITES_DIR/kafka_own/results)
#
# Needs Linux with unshare, flock, ip and pkill, a JDK 17 and mvn.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
cache=$SUITES_DIR/kafka_own
if [ "${1:-}" = kafka ]; then
    ottla='' out=${OUT:-$cache/results-of-kafka}
else
    use_binaries "${1:-}"
    out=${OUT:-$cache/results}
fi
out=$(realpath -m "$out")
shift
families=("$@")
[ $# -gt 0 ] || families=(requests server tools clients streams tls sasl authorizers quotas connect)
for family in "${families[@]}"; do
    [ -f "$here/families/$family.txt" ] || { echo "there is no family $family in $here/families" >&2; exit 2; }
done
for program in java javac mvn unshare flock ip pkill; do
    command -v $program >/dev/null || { echo "$program is not on the PATH" >&2; exit 1; }
done

# Most of the time goes into starting clusters, not into hot loops.
quick=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -XX:-PrintWarnings
    -XX:-UsePerfData)

download() { # VERSION
    local work=$cache/$1 group name release classifier
    ! cmp -s "$here/jars/$1.txt" "$work/libs/.list" || return 0
    rm -rf "$work" && mkdir -p "$work"
    {
        echo '<project><modelVersion>4.0.0</modelVersion><groupId>ottla.compat</groupId><artifactId>kafka-own</artifactId>'
        echo '<version>1</version><packaging>pom</packaging><dependencies>'
        while IFS=: read -r group name release classifier; do
            echo "<dependency><groupId>$group</groupId><artifactId>$name</artifactId><version>$release</version>"
            echo "<classifier>$classifier</classifier></dependency>"
        done <"$here/jars/$1.txt"
        echo '</dependencies></project>'
    } >"$work/pom.xml"
    mvn -q -B -Dstyle.color=never -s "$top/docs/examples/maven-settings.xml" -f "$work/pom.xml" \
        dependency:copy-dependencies -DoutputDirectory="$work/libs"
    cp "$here/jars/$1.txt" "$work/libs/.list"
}

build_shim() { # VERSION
    local work=$cache/$1 sum
    sum=$(cat "$here"/shim/*.java | cksum)
    [ "$(cat "$work/classes/.sum" 2>/dev/null)" != "$sum" ] || return 0
    rm -rf "$work"/{classes,servers,harness} && mkdir -p "$work/classes/META-INF/services"
    javac "${quick[@]/#/-J}" -proc:none -nowarn -cp "$work/libs/*" -d "$work/classes" "$here"/shim/*.java
    echo shim.Once >"$work/classes/META-INF/services/org.junit.jupiter.api.extension.Extension"
    java "${quick[@]}" -cp "$work/classes:$work/libs/*" shim.Patch "$work"
    echo "$sum" >"$work/classes/.sum"
}

setting() { sed -n "s/^$2 //p" "$here/families/$1.txt"; } # FAMILY NAME

# Runs the tests of a family that have no result yet. They get a network with nothing but loopback, a folder in memory,
# and processes that end with the JVM.
run_tests() { # FAMILY VERSION WORKERS
    local work=$cache/$2 results=$out/$1 level apart=(--net --mount --pid --fork --kill-child --mount-proc)
    [ "$(id -u)" = 0 ] || apart+=(--map-root-user)
    level=$(setting "$1" log)
    mkdir -p "$work/tmp"
    echo "127.0.0.1 localhost $(hostname)" >"$results/hosts"
    printf '%s\n' appender.out.type=File appender.out.name=out appender.out.fileName="$results/java.log" appender.out.append=false \
        appender.out.layout.type=PatternLayout 'appender.out.layout.pattern=%d %p %m%n' \
        rootLogger.level="${level:-ERROR}" rootLogger.appenderRef.out.ref=out >"$results/log4j2.properties"
    # The shell stays, as the first process, to collect those that end.
    # shellcheck disable=SC2016
    unshare "${apart[@]}" sh -ec 'ip link set lo up; mount -t tmpfs -o size=3G tests "$0"; cd "$0"; "$@"; exit' "$work/tmp" \
        java "${quick[@]}" -ea -Xmx3G -Xmn400M -Xss4M -XX:ReservedCodeCacheSize=200M -Djava.io.tmpdir="$work/tmp" \
        -Djdk.net.hosts.file="$results/hosts" -Dlog4j2.configurationFile="$results/log4j2.properties" \
        -Dottla="$ottla" -Dkafka="$2" -Dout="$results" -Dworkers="$3" -Donly="${ONLY:-}" \
        -cp "${ottla:+$work/servers:}$work/harness:$work/classes:$work/libs/*" shim.Run "$here/families/$1.txt"
}

run_family() { # FAMILY
    local workers version
    [ -n "${RESUME:-}" ] || rm -rf "${out:?}/$1"
    mkdir -p "$out/$1"
    workers=$(setting "$1" workers)
    # What fails unexpectedly beside other tests gets a second attempt alone. The summary counts those that needed it.
    for workers in "${workers:-${WORKERS:-6}}" 1; do
        [ -z "$ottla" ] || python3 "$here/verdict.py" forget "$out" "$1"
        for version in $(setting "$1" kafka); do run_tests "$1" "$version" "$workers"; done
        [ -n "$ottla" ] || break
        ! python3 "$here/verdict.py" settled "$out" "$1" || break
    done
}

# Runs of different families may start at the same time.
mkdir -p "$cache"
(
    flock 9
    for family in "${families[@]}"; do
        for version in $(setting "$family" kafka); do
            download "$version"
            build_shim "$version"
        done
    done
) 9>"$cache/.lock"
# A family with one worker mostly waits, so it runs beside the others. Ctrl-C reaches it only through the trap.
trap 'for process in $(jobs -p); do pkill -KILL -P "$process" unshare; kill "$process"; done 2>/dev/null || true' EXIT
beside=()
for family in "${families[@]}"; do
    [ "$(setting "$family" workers)" != 1 ] || { run_family "$family" & beside+=($!); }
done
for family in "${families[@]}"; do
    [ "$(setting "$family" workers)" = 1 ] || run_family "$family"
done
for process in "${beside[@]}"; do wait "$process"; done
[ -z "$ottla" ] || python3 "$here/verdict.py" judge "$out" "${families[@]}"
