"""kazoo's part of run.sh. usage: logins.py HOST:PORT, in the folder of the certificates"""

import logging
import os
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import AuthFailedError, ConnectionLoss, NoAuthError, SessionClosedRequireSaslError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import CREATOR_ALL_ACL

REFUSALS = (AuthFailedError, ConnectionLoss, KazooTimeoutError, SessionClosedRequireSaslError)


def connect(certificate=None, password=None):
    client = KazooClient(sys.argv[1], use_ssl=True, ca="ca.pem", certfile=certificate, keyfile=certificate,
                         auth_data=password and [("digest", f"alice:{password}")], connection_retry={"max_tries": 0})
    client.start(timeout=5)
    return client


def check(name, holds):
    print("passed" if holds else "FAILED", "kazoo:", name, flush=True)


def raises(errors, action):
    try:
        action()
    except errors:
        return True
    return False


def owns(client, path, scheme, name):
    client.create(path, b"mine", acl=CREATOR_ALL_ACL)
    owners = [(acl.id.scheme, acl.id.id.split(":")[0]) for acl in client.get_acls(path)[0]]
    return (scheme, name) in owners and client.get(path)[0] == b"mine"


logging.disable()
x509, digest = connect(certificate="client.pem"), connect(password="secret")
check("a certificate owns its node", owns(x509, "/kazoo-x509", "x509", "CN=client"))
check("a password owns its node", owns(digest, "/kazoo-digest", "digest", "alice"))
check("the certificate cannot read the other node", raises(NoAuthError, lambda: x509.get("/kazoo-digest")))
check("the password cannot read the other node", raises(NoAuthError, lambda: digest.get("/kazoo-x509")))
for name, login in [("a foreign certificate", {"certificate": "stranger.pem"}), ("a wrong password", {"password": "wrong"}),
                    ("no login", {})]:
    check(f"{name} is refused", raises(REFUSALS, lambda: connect(**login).get_children("/")))
# The threads of refused clients may still be in OpenSSL, which a normal exit tears down under them.
os._exit(0)
