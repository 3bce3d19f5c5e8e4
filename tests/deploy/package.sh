#!/usr/bin/env bash
# Installs, uses, upgrades and removes the Debian package.
# usage: package.sh FOLDER      FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`
# Changes nothing on this machine: all happens in an overlay of its root, with processes and a network of their own.
# No systemd runs there, so the servers are started with the user and the command line of their units.
# Needs root, dpkg and overlayfs; exits with 77 without.
set -euo pipefail

if [ "${1:-}" != inside ]; then
    binaries=$(realpath "${1:?usage: package.sh FOLDER}")
    [ "$(id -u)" = 0 ] && command -v dpkg >/dev/null && unshare --mount --pid --fork --net true ||
        { echo "skipped: needs root, dpkg and namespaces"; exit 77; }
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    for revision in 1 2; do
        "$(dirname "$0")/../../deploy/package" --binaries "$binaries" --revision $revision --out "$work/packages" >/dev/null
    done
    cp "$0" "$work/packages/test.sh"
    (cd "$(dirname "$0")/../.." && cp -r --parents tests/manual/pages.py tests/harness/servers "$work/packages")
    mkdir "$work/layers"
    cd "$work"
    unshare --mount --pid --fork --kill-child --net bash -ec '
        ip link set lo up
        mount -t tmpfs tmpfs layers && cd layers && mkdir upper work root
        mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root || { echo "skipped: no overlayfs"; exit 77; }
        mount -t proc proc root/proc && mount --rbind /dev root/dev && mount -t tmpfs tmpfs root/run
        cp -r ../packages root/packages
        exec chroot root bash /packages/test.sh inside' </dev/null
    exit
fi

passed=0
check() { # WHAT COMMAND…
    "${@:2}" || { echo "FAILED: $1"; tail -n 20 /run/*.log 2>/dev/null; exit 1; }
    passed=$((passed + 1))
}
until_true() { # COMMAND…
    for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 0.5; done
    "$@"
}
unit() { sed -n "s/^$2=//p" "/usr/lib/systemd/system/ottla-$1.service"; }
start() {
    servers=()
    for server in coordinator broker; do
        # shellcheck disable=SC2046
        setpriv --reuid "$(unit $server User)" --regid "$(unit $server Group)" --init-groups --no-new-privs \
            $(unit $server ExecStart) >>"/run/$server.log" 2>&1 &
        servers=($! "${servers[@]}")
    done
    until_true admin cluster status
}
stop() { # SIGNAL
    for server in "${servers[@]}"; do
        kill "-$1" "$server"
        wait "$server" 2>/dev/null || [ "$1" = KILL ] || return 1
    done
}
admin() { ottla --command-config /etc/ottla/admin/client.properties "$@"; }
produce() { echo "$1" | admin produce greetings --quiet; }
holds() { [ "$(admin consume greetings --from-beginning --exit-at-end | paste -sd' ')" = "$1" ]; }
fails() { ! "$@" >/dev/null 2>&1; }
install_revision() { dpkg --install /packages/ottla_*-"$1"_*.deb >>/run/dpkg.log; }
follows_tutorial() { /packages/tests/manual/pages.py /usr/bin /usr/share/doc/ottla/docs/start/tutorial.md >/run/tutorial.log; }
units_are_valid() { ! command -v systemd-analyze >/dev/null || systemd-analyze verify --man=no /usr/lib/systemd/system/ottla-*; }

cd /
check "the package installs" install_revision 1
check "systemd accepts the units" units_are_valid
check "the package has manual pages" grep -q man1/ottla-topics-create.1.gz /var/lib/dpkg/info/ottla.list
check "the package has completions" test -s /usr/share/bash-completion/completions/ottla
check "the package's programs run its tutorial" follows_tutorial
check "the servers start" start
check "a topic is created" admin topics create greetings
check "a record is produced" produce one
check "the record is consumed" holds one
check "the data belongs to the system user" test -z "$(find /var/lib/ottla ! -user ottla)"
check "a client without a login is refused" fails timeout 30 ottla topics list
check "other users cannot read the secrets" \
    fails setpriv --reuid nobody --regid nogroup --clear-groups cat /etc/ottla/broker.properties
echo num.partitions=2 >>/etc/ottla/broker.properties
check "the package upgrades" install_revision 2
check "the upgrade keeps the configuration" grep -qx num.partitions=2 /etc/ottla/broker.properties
check "the servers run on during the upgrade" produce two
check "the servers stop" stop TERM
check "the upgraded servers start" start
check "the upgraded servers take a record" produce three
stop KILL
check "the servers start after all processes have died" start
check "all records are there" holds "one two three"
check "the servers stop" stop TERM
check "the package is removed" dpkg --remove ottla
check "the programs are gone" test ! -e /usr/bin/ottla
check "the package installs again" install_revision 2
check "the servers start with the old data" start
check "the records have outlived the package" holds "one two three"
check "the servers stop" stop TERM
check "the package is purged" dpkg --purge ottla
check "a purge deletes the configuration" test ! -e /etc/ottla
check "a purge keeps the data" test -d /var/lib/ottla/broker-1/greetings-0
echo "package: $passed passed, 0 failed"
