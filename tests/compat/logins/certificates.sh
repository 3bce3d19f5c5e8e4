#!/usr/bin/env bash
# Writes certificates for tests into the current folder. Needs openssl.
# usage: certificates.sh
# ca.pem is the authority. server.pem (127.0.0.1, localhost), client.pem (CN=client) and stranger.pem each hold a key and a
# certificate, which are also in NAME.key and NAME.crt. The stranger has the client's subject, and its issuer has the
# authority's name but another key: clients offer only certificates whose issuer the server has named.
set -euo pipefail

certificate() { # NAME SUBJECT ARGUMENT...
    local said
    said=$(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
        -keyout "$1.key" -out "$1.crt" -subj "/CN=$2" "${@:3}" 2>&1) || { echo "$said" >&2; return 1; }
}

issue() { # NAME SUBJECT AUTHORITY ARGUMENT...
    certificate "$1" "$2" -CA "$3.crt" -CAkey "$3.key" -addext basicConstraints=CA:FALSE "${@:4}"
    cat "$1.key" "$1.crt" >"$1.pem"
}

certificate ca authority
certificate other authority
cp ca.crt ca.pem
issue server server ca -addext subjectAltName=IP:127.0.0.1,DNS:localhost
issue client client ca
issue stranger client other
