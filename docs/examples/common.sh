# shellcheck shell=bash
# What the run.sh of the examples share. Sourcing it changes to the example's folder, and sets $scratch, a temporary
# folder, and $build, the folder for the example's downloads and compiled code.
set -euo pipefail
[[ ${OTTLA:-} != */* ]] || OTTLA=$(cd "$(dirname "$OTTLA")" && pwd)/$(basename "$OTTLA")
export OTTLA=${OTTLA:-ottla} PYTHONDONTWRITEBYTECODE=1
cd "$(dirname "$0")"

need() { # PROGRAM ADVICE
    type -P "$1" >/dev/null || { echo "cannot find $1: $2" >&2; exit 1; }
}
need "$OTTLA" "put it on the PATH, or set OTTLA to its path"
ottla() { command "$OTTLA" "$@"; }

build=${EXAMPLES_BUILD:-$(dirname "$PWD")/target}/$(basename "$PWD")
mkdir -p "$build"
scratch=$(mktemp -d)

# Stops the background programs, the newest first, and shows their logs if the example has failed.
finish() {
    local status=$? pid log
    for pid in $(jobs -p | sed '1!G;h;$!d'); do
        { kill "$pid" && wait "$pid"; } 2>/dev/null || true
    done
    for log in "$scratch"/*.log; do
        [ "$status" = 0 ] || [ ! -s "$log" ] || { echo "--- $(basename "$log")" && tail -n 40 "$log"; } >&2
    done
    rm -rf "$scratch"
    exit "$status"
}
trap finish EXIT

# Starts an empty cluster on free ports. The examples and the ottla command find it by the variables that this exports.
start_ottla() {
    local ready
    mkfifo "$scratch/ready"
    "$OTTLA" dev --json --dir "$scratch/data" --port 0 --coordinator-port 0 >"$scratch/ready" 2>"$scratch/ottla.log" &
    exec 3<"$scratch/ready"
    read -r ready <&3
    OTTLA_BOOTSTRAP_SERVER=$(sed 's/.*"brokers":{"1":"\([^"]*\)".*/\1/' <<<"$ready")
    SCHEMA_REGISTRY_URL=$(sed -n 's/.*"registry":"\([^"]*\)".*/\1/p' <<<"$ready")
    # In place of the user's own client properties, which are for another cluster.
    unset OTTLA_PROFILE
    OTTLA_COMMAND_CONFIG=$scratch/client.properties
    echo "bootstrap.servers=$OTTLA_BOOTSTRAP_SERVER" >"$OTTLA_COMMAND_CONFIG"
    export OTTLA_BOOTSTRAP_SERVER SCHEMA_REGISTRY_URL OTTLA_COMMAND_CONFIG
}

# Prints the first COUNT committed records of a topic, and waits for those that are not there yet.
show() { # TOPIC COUNT [FLAG...]
    ottla consume "$1" --from-beginning --committed --max-records "$2" --timeout-ms 180000 "${@:3}" >"$scratch/shown"
    cat "$scratch/shown"
    [ "$(wc -l <"$scratch/shown")" -eq "$2" ] || { echo "$1 has fewer than $2 records" >&2; return 1; }
}

# Installs requirements.txt into an environment of its own, and puts its python on the PATH.
use_python() {
    need python3 "install Python 3.10 or later"
    if ! cmp -s requirements.txt "$build/requirements.txt"; then
        python3 -m venv "$build/venv"
        "$build/venv/bin/python" -m pip install --quiet --disable-pip-version-check -r requirements.txt >&2
        cp requirements.txt "$build"
    fi
    PATH=$build/venv/bin:$PATH
}

# These programs run for seconds, so the JVM's quick compiler and simplest collector serve them best.
jvm_flags=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC)

maven() {
    need mvn "install Maven and a JDK 17 or later"
    MAVEN_OPTS="${jvm_flags[*]} ${MAVEN_OPTS:-}" mvn --batch-mode --no-transfer-progress \
        --global-settings ../maven-settings.xml "$@"
}

# Downloads the jars of pom.xml, compiles the Java files, and sets $java to the command that runs them.
use_java() {
    if ! cmp -s pom.xml "$build/pom.xml"; then
        rm -rf "$build/jars"
        maven --quiet dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$build/jars" >&2
        cp pom.xml "$build"
    fi
    export CLASSPATH=$build/classes:$build/jars/*
    ! compgen -G '*.java' >/dev/null || javac "${jvm_flags[@]/#/-J}" -proc:none -d "$build/classes" ./*.java
    # shellcheck disable=SC2034
    java=(java "${jvm_flags[@]}" -Dorg.slf4j.simpleLogger.defaultLogLevel=warn)
}
