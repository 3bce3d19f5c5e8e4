# shellcheck shell=bash
# What the shell scripts of the tests share. Sourcing it sets $top, the top of the repository, and $SUITES_DIR, the
# folder for downloads and builds of foreign code (default: target/suites).
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
SUITES_DIR=$(realpath -m "${SUITES_DIR:-$top/target/suites}")
export SUITES_DIR PYTHONDONTWRITEBYTECODE=1

# Sets $binaries and $ottla from a suite's first argument.
use_binaries() { # FOLDER
    if [ ! -d "${1:-}" ] || [ ! -x "$1/ottla" ]; then
        echo "$0: expected a folder with the program ottla, such as target/debug${1:+, not $1}" >&2
        exit 2
    fi
    binaries=$(realpath "$1")
    ottla=$binaries/ottla
}

# Prints the folder of a Python environment with these packages, which it installs unless that was done before.
# pins/NAME.txt has their versions and those of their dependencies. If it is missing, the newest are written there.
venv() { # NAME PACKAGE...
    local folder=$SUITES_DIR/$1/venv pins=$top/tests/harness/pins/$1.txt
    shift
    mkdir -p "$folder" || return
    (
        flock 9
        wanted() { echo "$*" && cat "$pins"; }
        [ "$(cat "$folder/packages" 2>/dev/null)" != "$(wanted "$@" 2>&1)" ] || exit 0
        pip=("$folder/bin/python" -m pip --disable-pip-version-check)
        python3 -m venv --clear "$folder" || exit
        if [ -f "$pins" ]; then
            "${pip[@]}" install -q --no-compile --constraint "$pins" "$@" || exit
        else
            "${pip[@]}" install -q --no-compile "$@" && "${pip[@]}" freeze >"$pins" || exit
        fi
        wanted "$@" >"$folder/packages"
    ) 9>"$folder.lock" >&2 || return
    echo "$folder"
}

# Prints a folder for $NODE_PATH with what the package-lock.json in FOLDER names, which it installs unless that was done
# before.
node_modules() { # FOLDER
    local folder
    folder=$SUITES_DIR/npm/$(basename "$(realpath "$1")")
    mkdir -p "$folder" || return
    (
        flock 9
        ! cmp -s "$1/package-lock.json" "$folder/installed" || exit 0
        cp "$1"/package{,-lock}.json "$folder" && cd "$folder" &&
            npm ci --loglevel error --no-audit --no-fund --ignore-scripts && cp package-lock.json installed
    ) 9>"$folder.lock" >&2 || return
    echo "$folder/node_modules"
}

# Installs these Debian packages, unless they are there. Returns 77 without root or apt-get, and 1 if the download fails.
debian_packages() { # PACKAGE...
    [ "$(dpkg-query --show --showformat '${db:Status-Status}\n' "$@" 2>&1 | sort -u)" != installed ] || return 0
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        echo "cannot install the packages $*: that needs root and apt-get" >&2
        return 77
    fi
    {
        apt-get update -q || true
        DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends -o DPkg::Lock::Timeout=300 "$@"
    } >/dev/null || { echo "cannot install the packages $*" >&2; return 1; }
}

# Prints the command of Docker Compose 2 or later, which it installs if need be. Returns 77 if that needs micromamba.
compose_command() {
    local installed=$SUITES_DIR/compose/bin/docker-compose
    if docker compose version >/dev/null 2>&1; then
        echo docker compose
    elif docker-compose version --short 2>/dev/null | grep -qv '^1\.'; then
        echo docker-compose
    elif command -v micromamba >/dev/null; then
        [ -x "$installed" ] || micromamba create -qy -p "$SUITES_DIR/compose" -c conda-forge docker-compose=5.5.1 >&2 || return 1
        echo "$installed"
    else
        echo "skipped: needs Docker Compose 2 or later, or micromamba" >&2
        return 77
    fi
}

# Downloads a crate and prints the folder of its sources.
crate_source() { # NAME VERSION
    local folder=$SUITES_DIR/crates/$1 manifest
    mkdir -p "$folder/src" && : >"$folder/src/lib.rs" || return
    printf '%s\n' '[package]' 'name = "fetch"' 'version = "0.0.0"' 'edition = "2021"' '[workspace]' \
        '[dependencies]' "$1 = \"=$2\"" >"$folder/Cargo.toml"
    manifest=$(cd "$folder" && cargo metadata --quiet --format-version 1 |
        grep -o "\"manifest_path\":\"[^\"]*/$1-$2[^\"/]*/Cargo.toml\"" | cut -d'"' -f4)
    [ -f "$manifest" ] || { echo "cannot download the crate $1 $2" >&2; return 1; }
    dirname "$manifest"
}

# Edits foreign sources with sed, and fails if that changes none of the files. Use it on a fresh copy.
patch_with_sed() { # SCRIPT FILE...
    local before
    before=$(cat "${@:2}" | cksum) && sed -i -e "$1" "${@:2}" || return
    [ "$(cat "${@:2}" | cksum)" != "$before" ] || { echo "the patch $1 does not apply to ${*:2}" >&2; return 1; }
}

free_ports() { python3 "$top/tests/harness/servers/ports.py" "$1"; } # COUNT

# Starts `ottla dev` on free ports, with its data in FOLDER and its log in FOLDER.log. Sets $dev_pid, and $address to
# that of the first broker.
start_dev() { # FOLDER FLAG...
    : >"$1.ready"
    "$ottla" dev --json --dir "$1" --port 0 --coordinator-port 0 "${@:2}" >"$1.ready" 2>"$1.log" &
    dev_pid=$!
    for _ in $(seq 600); do
        address=$(sed -n 's/.*"brokers": *{ *"[0-9]*": *"\([^"]*\)".*/\1/p' "$1.ready")
        [ -z "$address" ] || return 0
        kill -0 "$dev_pid" 2>/dev/null || break
        sleep 0.1
    done
    echo "ottla dev did not start:" >&2
    cat "$1.log" >&2
    return 1
}

# Prints an address of the `ottla dev` that start_dev has started in FOLDER.
dev_address() { sed -n 's/.*"'"$2"'": *"\([^"]*\)".*/\1/p' "$1.ready"; } # FOLDER coordinator|registry

stop_dev() {
    [ -z "${dev_pid:-}" ] || { kill "$dev_pid" && wait "$dev_pid"; } 2>/dev/null || true
    dev_pid=
}

# For a suite that needs one broker: sets $address and $data (the broker's folder) and starts `ottla dev`, unless
# $BROKER names a running one. Also sets $scratch, a temporary folder. With BOOTSTRAP=coordinator, $address is the
# coordinator's.
use_broker() { # FOLDER [FLAG...]
    scratch=$(mktemp -d)
    trap end_broker EXIT
    address=${BROKER:-} data=${BROKER_DATA:-}
    [ -z "$address" ] || return 0
    use_binaries "${1:-}"
    # shellcheck disable=SC2034
    data=$scratch/dev/broker-1
    start_dev "$scratch/dev" "${@:2}" || exit 1
    [ "${BOOTSTRAP:-}" != coordinator ] || address=$(dev_address "$scratch/dev" coordinator)
}

# Runs when the suite exits, and fails it if the broker has logged an error. A suite that has more to stop sets its own
# trap, with the command for that as the arguments.
end_broker() { # [COMMAND...]
    local status=$?
    "$@" 2>/dev/null || true
    stop_dev
    if grep -sE 'ERROR|panicked' "$scratch/dev.log" && [ "$status" = 0 ]; then status=1; fi
    rm -rf "$scratch"
    exit "$status"
}

# The same for a suite that needs coordinators: sets $address and $scratch, and starts COUNT members in $scratch/members
# with these lines in their zoo.cfg, unless $COORDINATORS names running servers.
use_coordinators() { # FOLDER COUNT [key=value]...
    scratch=$(mktemp -d)
    trap end_coordinators EXIT
    address=${COORDINATORS:-}
    [ -z "$address" ] || return 0
    use_binaries "${1:-}"
    export SERVER_COMMAND="$binaries/ottla-coordinator serve --zoo-cfg"
    address=$("$top/tests/compat/zookeeper/zookeeper" start "$2" "$scratch/members" "${@:3}") || exit
    address=$(tail -n 1 <<<"$address")
}

end_coordinators() { # [COMMAND...]
    local status=$?
    "$@" 2>/dev/null || true
    [ ! -d "$scratch/members" ] || "$top/tests/compat/zookeeper/zookeeper" stop "$scratch/members" || true
    rm -rf "$scratch"
    exit "$status"
}
