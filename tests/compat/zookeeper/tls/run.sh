#!/usr/bin/env bash
# kazoo and Curator over TLS, against a coordinator that this script starts and that demands a login by certificate (x509) or
# password (digest). Each identity can read only its own node; a foreign certificate, a wrong password and no login get nothing.
# usage: run.sh FOLDER [CLIENT…]     CLIENT: kazoo or curator; default: both
# Needs openssl, python3 with venv, and for Curator a JDK (17 or later) with mvn. Downloads into $SUITES_DIR (default: target/suites).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../harness/suite.sh"
use_binaries "${1:-}"
shift
[ $# -gt 0 ] || set -- kazoo curator
for client in "$@"; do
    case $client in
    kazoo) ;;
    curator) jars=$("$here/../zookeeper" libs "$here/../curator-pom.xml") ;;
    *) echo "unknown client $client: there are kazoo and curator" >&2 && exit 2 ;;
    esac
done

run_kazoo() { timeout 120 "$top/tests/harness/python" "$here/logins.py" "127.0.0.1:$port"; }

run_curator() {
    timeout 120 java -Xmx256m -XX:TieredStopAtLevel=1 -Djava.util.logging.config.file=/dev/null \
        -cp "$jars/*" "$here/Logins.java" "127.0.0.1:$port"
}

folder=$(mktemp -d)
server=
trap 'kill $server 2>/dev/null; wait $server 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"
"$here/../../logins/certificates.sh"
port=$(free_ports 1)
cat >coordinator.properties <<PROPERTIES
data.dir=$folder/data
listen=
tls.listen=127.0.0.1:$port
tls.key.store=$folder/server.pem
tls.trust.store=$folder/ca.pem
tls.client.auth=want
auth.required=digest,x509
auth.digests=alice:$(printf alice:secret | openssl sha1 -binary | base64)
PROPERTIES
"$binaries/ottla-coordinator" serve --config coordinator.properties >coordinator.log 2>&1 &
server=$!
for _ in $(seq 100); do
    (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null && break
    sleep 0.1
done
(: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null || { echo "the coordinator is not ready after 10 s"; cat coordinator.log; exit 1; }
{
    for client in "$@"; do "run_$client" || echo "FAILED $client: status $?"; done
    grep -E 'ERROR|panicked' coordinator.log | sed 's/^/FAILED log: /' || true
} | tee results
echo "coordinator with TLS: $(grep -c ^passed results) passed, $(grep -c ^FAILED results) failed"
! grep -q ^FAILED results
