"""Runs a command with the Kerberos realm that kazoo's tests expect. Usage: in_realm.py COMMAND..."""

import os
import subprocess
import sys
import tempfile

from servers.realm import Realm

with tempfile.TemporaryDirectory() as folder, Realm(folder, "KAZOOTEST.ORG") as realm:
    realm.add("client")
    realm.add("zookeeper/127.0.0.1", "server")
    sys.exit(subprocess.run(sys.argv[1:], env={**os.environ, "KRB5_TEST_ENV": folder}).returncode)
