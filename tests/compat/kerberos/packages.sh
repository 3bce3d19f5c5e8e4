# shellcheck shell=bash
# Installs MIT's KDC and what its clients need, unless they are there. For sourcing.
debian_packages krb5-kdc krb5-admin-server krb5-user libkrb5-dev libsasl2-modules-gssapi-mit faketime kcat || exit
