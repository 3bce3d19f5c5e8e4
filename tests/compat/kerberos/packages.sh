# shellcheck shell=bash
# Installs MIT's KDC and what its clients need, unless they are there. For sourcing.
kerberos_packages=(krb5-kdc krb5-admin-server krb5-user libkrb5-dev libsasl2-modules-gssapi-mit faketime kcat)
dpkg -s "${kerberos_packages[@]}" >/dev/null 2>&1 || {
    apt-get update -q || true
    DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends -o DPkg::Lock::Timeout=300 \
        "${kerberos_packages[@]}"
} >/dev/null || { echo "cannot install ${kerberos_packages[*]}" >&2; exit 1; }
