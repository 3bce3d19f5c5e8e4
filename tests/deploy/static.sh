#!/usr/bin/env bash
# Builds the static release, and runs the archive's programs in a root directory that has nothing else.
# usage: static.sh [FOLDER]      FOLDER has static programs to pack; without it, all of Ottla is compiled
# The checks run in a network of their own. Needs root, dpkg-deb and namespaces; exits with 77 without.
set -euo pipefail
. "$(dirname "$0")/../harness/suite.sh"

if [ "${1:-}" != inside ]; then
    if ! { [ "$(id -u)" = 0 ] && command -v dpkg-deb >/dev/null && unshare --pid --fork --net true; }; then
        echo "skipped: needs root, dpkg-deb and namespaces"
        exit 77
    fi
    debian_packages dnsmasq-base iproute2
    work=$(realpath "$(mktemp -d)")
    trap 'rm -rf "$work"' EXIT
    CARGO_INCREMENTAL=0 CARGO_TERM_QUIET=true "$top/deploy/release" --static ${1:+--binaries "$1"} --out "$work/release"
    # The servers end with the namespace.
    unshare --pid --fork --kill-child --net "$0" inside "$work"
    exit
fi

cd "$2"
ip link set lo up
root=$PWD/root
mkdir archive confined "$root" "$root/work"
tar -xzf release/ottla-*-static.tar.gz -C archive --strip-components 1
cp archive/bin/* "$root"
# The shell and its tools stay outside.
for program in ottla ottla-broker ottla-coordinator; do
    # shellcheck disable=SC2016
    printf '#!/usr/bin/env bash\nroot=%q\nexec unshare --root "$root" --wd "${PWD#"$root"}" /%s "$@"\n' \
        "$root" $program >confined/$program
    chmod +x confined/$program
done
PATH=$PWD/confined:$PATH
documents=$PWD/archive/share/doc/ottla
cd "$root/work"

passed=0
check() { # WHAT COMMAND…
    "${@:2}" >said.log 2>&1 || { echo "FAILED: $1"; tail -n 30 ./*.log; exit 1; }
    passed=$((passed + 1))
}
fails_with() { ! "${@:2}" >refusal.log 2>&1 && grep "$1" refusal.log; } # TEXT COMMAND…
round_trip() { # BOOTSTRAP TOPIC
    ottla topics create "$2" -b "$1" && echo hello | ottla produce "$2" -b "$1" &&
        [ "$(ottla consume "$2" --from-beginning --exit-at-end -b "$1")" = hello ]
}

check "the archive has the licence of glibc" grep "GNU LESSER GENERAL PUBLIC LICENSE" "$documents/THIRD-PARTY-LICENSES.txt"
check "the wheel is for glibc and musl" ls "$2"/release/ottla-*-py3-none-manylinux_*.musllinux_*.whl
check "the package needs no library" test "$(dpkg-deb --field "$2"/release/*.deb Depends)" = passwd
check "the tutorial runs in the empty root" \
    env TMPDIR="$PWD" "$top/tests/manual/pages.py" "$2/confined" "$documents/docs/start/tutorial.md"

mkdir "$root/etc" "$root/lib"
echo "127.0.0.2 coordinator.listed.test" >"$root/etc/hosts"
printf '%s\n' "nameserver 127.0.0.1" "search served.test" >"$root/etc/resolv.conf"
dnsmasq --conf-file=/dev/null --pid-file --no-resolv --no-hosts --local=/#/ --host-record=broker.served.test,127.0.0.3
# This module stands for one of another glibc: it ends the process that loads it.
echo "hosts: foreign files dns" >"$root/etc/nsswitch.conf"
echo '__attribute__((constructor)) void crash(void) { __builtin_trap(); }' |
    cc -shared -fPIC -nostdlib -x c - -o "$root/lib/libnss_foreign.so.2"

ottla-coordinator serve --id 1 --dir coordinator --listen coordinator.listed.test:2181 &>coordinator.log &
ottla-broker serve --id 1 --dir broker --listen broker.served.test:9092 --coordinators coordinator.listed.test:2181 &>broker.log &
check "the servers resolve names" timeout 120 ottla cluster health --wait -b 127.0.0.3:9092
check "a name in /etc/hosts is resolved" round_trip coordinator.listed.test:2181 listed
check "a name in DNS is resolved" round_trip broker.served.test:9092 served
check "the search domain applies" round_trip broker:9092 searched
check "an unknown name is reported" fails_with missing.test ottla topics list -b missing.test:9092
cat >kerberos.properties <<'END'
listeners=SASL_PLAINTEXT://127.0.0.4:9092
security.inter.broker.protocol=SASL_PLAINTEXT
sasl.enabled.mechanisms=GSSAPI
listener.name.sasl_plaintext.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required \
    useKeyTab=true keyTab="kafka.keytab" principal="kafka/broker.served.test@SERVED.TEST";
END
check "Kerberos is refused with its cause" fails_with "statically linked" \
    timeout 120 ottla-broker serve --id 2 --dir kerberos --coordinators coordinator.listed.test:2181 --config kerberos.properties
echo "static: $passed passed, 0 failed"
