#!/usr/bin/env bash
# Each way to log in, by each client that has it, against a broker that this script starts: a right login writes and reads a
# record in a topic that only its user may use, and a wrong login must end in the client's error for failed authentication.
# usage: run.sh FOLDER [CLIENT…]     FOLDER has ottla, ottla-broker and ottla-coordinator
#                                    CLIENT: java, confluent, kcat, go (franz-go and sarama) or kafkajs; default: all
# Needs openssl, kcat, python3 with venv, Go, Node.js with npm, and a JDK (17 or later) with mvn. Downloads and builds in
# $SUITES_DIR (default: target/suites).
#
# The clients' programs read the file `logins`, with lines NAME ADDRESS MECHANISM USER SECRET. The mechanism is also the topic.
# For `certificate` and OAUTHBEARER the secret is a file. They print CLIENT NAME accepted|refused|error [REASON].
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../harness/suite.sh"
use_binaries "${1:-}"
shift
[ $# -gt 0 ] || set -- java confluent kcat go kafkajs
folder=$(mktemp -d)
pids=
trap 'kill $pids 2>/dev/null; wait $pids 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"

# The clients' output is redirected, so this writes to a copy of the descriptor.
exec 3>&1
need() { command -v "$1" >/dev/null || { echo "skipped: no $1 on the PATH" >&3; exit 77; }; }

base64url() { openssl base64 -A | tr '+/' '-_' | tr -d =; }

jwt() { # KEY
    local now text
    now=$(date +%s)
    text=$(printf '{"alg":"RS256","kid":"one"}' | base64url).$(
        printf '{"iss":"issuer","aud":"kafka","sub":"olivia","iat":%d,"exp":%d}' "$now" $((now + 3600)) | base64url)
    printf %s "$text.$(printf %s "$text" | openssl dgst -sha256 -sign "$1" | base64url)"
}

write_tokens() {
    openssl genrsa -out issuer.key 2048
    openssl genrsa -out forger.key 2048
    local modulus
    modulus=$(openssl rsa -in issuer.key -noout -modulus | cut -d= -f2 | basenc -d --base16 | base64url)
    printf '{"keys":[{"kty":"RSA","kid":"one","use":"sig","alg":"RS256","e":"AQAB","n":"%s"}]}' "$modulus" >jwks.json
    jwt issuer.key >signed.jwt
    jwt forger.key >forged.jwt
}

ottla() { "$binaries/ottla" "$@" --command-config admin.properties; }

start_broker() {
    local coordinator module=org.apache.kafka.common.security
    read -r mutual sasl tls coordinator < <(free_ports 4)
    mutual=127.0.0.1:$mutual sasl=127.0.0.1:$sasl tls=127.0.0.1:$tls
    cat >server.properties <<PROPERTIES
broker.id=1
listeners=SSL://$tls,MUTUAL://$mutual,SASL_SSL://$sasl
listener.security.protocol.map=SSL:SSL,MUTUAL:SSL,SASL_SSL:SASL_SSL
inter.broker.listener.name=SSL
log.dirs=$folder/data
coordinator.connect=127.0.0.1:$coordinator
group.initial.rebalance.delay.ms=0
ssl.keystore.type=PEM
ssl.keystore.location=$folder/server.pem
ssl.truststore.type=PEM
ssl.truststore.location=$folder/ca.pem
listener.name.mutual.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
listener.name.sasl_ssl.plain.sasl.jaas.config=$module.plain.PlainLoginModule required user_admin="of-admin" user_paula="of-paula";
sasl.scram.initial.users=SCRAM-SHA-256=[name=sam,password=of-sam],SCRAM-SHA-512=[name=sue,password=of-sue]
sasl.oauthbearer.jwks.endpoint.url=file://$folder/jwks.json
sasl.oauthbearer.expected.issuer=issuer
sasl.oauthbearer.expected.audience=kafka
delegation.token.secret.key=key-of-the-tokens
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin
PROPERTIES
    printf '%s\n' "bootstrap.servers=$sasl" security.protocol=SASL_SSL ssl.ca.location=ca.pem sasl.mechanism=PLAIN \
        sasl.username=admin sasl.password=of-admin >admin.properties
    "$binaries/ottla-coordinator" serve --dir coordinator --listen "127.0.0.1:$coordinator" >coordinator.log 2>&1 &
    pids=$!
    "$binaries/ottla-broker" serve --config server.properties >broker.log 2>&1 &
    pids="$! $pids"
    for _ in $(seq 300); do
        (: <"/dev/tcp/${sasl/://}") 2>/dev/null && return
        sleep 0.1
    done
    echo "the broker is not ready after 30 s"
    cat ./*.log
    exit 1
}

add() { # ADDRESS MECHANISM PRINCIPAL USER SECRET WRONG_SECRET
    ottla topics create "$2" --partitions 1 >/dev/null
    ottla acls add "User:$3" --producer --consumer --topic "$2" --group '*' >/dev/null
    printf '%s\n' "$2/right $1 $2 $4 $5" "$2/wrong $1 $2 $4 $6" >>logins
}

write_logins() {
    local id hmac
    read -r id hmac < <(ottla tokens create --owner tom --json |
        python3 -c 'import json, sys; token = json.load(sys.stdin); print(token["id"], token["hmac"])')
    add "$mutual" certificate CN=client - client.pem stranger.pem
    add "$sasl" PLAIN paula paula of-paula of-admin
    add "$sasl" SCRAM-SHA-256 sam sam of-sam of-sue
    add "$sasl" SCRAM-SHA-512 sue sue of-sue of-sam
    add "$sasl" OAUTHBEARER olivia - signed.jwt forged.jwt
    add "$sasl" token tom "$id" "$hmac" "$(openssl rand 64 | openssl base64 -A)"
}

expect() { # CLIENT MECHANISM...
    local mechanism
    for mechanism in "${@:2}"; do printf '%s\n' "$1 $mechanism/right accepted" "$1 $mechanism/wrong refused"; done >>expected
}

everyone="certificate PLAIN SCRAM-SHA-256 SCRAM-SHA-512"

run_java() {
    need java
    expect java $everyone OAUTHBEARER token
    KAFKA_TIER=1 timeout 240 "$here/../java/kafka" source "$here/Logins.java"
}

run_confluent() {
    expect confluent-kafka $everyone OAUTHBEARER
    timeout 240 "$top/tests/harness/python" "$here/logins.py"
}

run_go() {
    need go
    expect franz-go $everyone OAUTHBEARER token
    expect sarama $everyone OAUTHBEARER
    GOPATH=$SUITES_DIR/go/path GOCACHE=$SUITES_DIR/go/cache GOFLAGS=-modcacherw go build -C "$here/go" -o "$SUITES_DIR/go/logins" . &&
        timeout 240 "$SUITES_DIR/go/logins"
}

run_kafkajs() {
    need npm
    expect kafkajs $everyone OAUTHBEARER
    local modules
    modules=$(node_modules "$here/../node") || return
    NODE_PATH=$modules KAFKAJS_NO_PARTITIONER_WARNING=1 timeout 240 node "$here/logins.js"
}

kcat_login() { # NAME TOPIC ARGUMENT...
    local verdict=error kcat=(timeout 30 kcat -X ssl.ca.location=ca.pem -t "$2" "${@:3}")
    if echo kcat | "${kcat[@]}" -P 2>kcat.said && [ "$("${kcat[@]}" -C -p 0 -o -1 -c 1 2>kcat.said)" = kcat ]; then
        verdict=accepted
    elif grep -qE 'SASL authentication error|SSL alert number' kcat.said; then
        verdict=refused
    fi
    echo "kcat $1 $verdict $(head -1 kcat.said)"
}

run_kcat() {
    need kcat
    expect kcat $everyone
    local name address mechanism user secret
    while read -r name address mechanism user secret; do
        case $mechanism in
        certificate) kcat_login "$name" "$mechanism" -b "$address" -X security.protocol=SSL \
            -X "ssl.key.location=$secret" -X "ssl.certificate.location=$secret" ;;
        PLAIN | SCRAM-*) kcat_login "$name" "$mechanism" -b "$address" -X security.protocol=SASL_SSL \
            -X "sasl.mechanism=$mechanism" -X "sasl.username=$user" -X "sasl.password=$secret" ;;
        esac
    done <logins
    # The only token that kcat can present is one without a signature.
    echo "kcat OAUTHBEARER/unsigned refused" >>expected
    kcat_login OAUTHBEARER/unsigned OAUTHBEARER -b "$sasl" -X security.protocol=SASL_SSL -X sasl.mechanism=OAUTHBEARER \
        -X enable.sasl.oauthbearer.unsecure.jwt=true -X sasl.oauthbearer.config=principal=olivia
}

need openssl
"$here/certificates.sh"
write_tokens
start_broker
write_logins
for client in "$@"; do
    "run_$client" >>results 2>>clients.log || echo "FAILED $client: its program ended with status $?"
done
cut -c1-200 results
passed=0 failed=0
while read -r line; do
    if grep -qE "^$line( |\$)" results; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        echo "FAILED ${line% *}: was not ${line##* }"
    fi
done <expected
[ $failed = 0 ] || tail -n 30 clients.log broker.log
if grep -E 'ERROR|panicked' broker.log coordinator.log; then failed=$((failed + 1)); fi
echo "logins: $passed passed, $failed failed"
[ $failed = 0 ]
