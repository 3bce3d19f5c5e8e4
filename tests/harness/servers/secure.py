"""The settings of `ottla secure init` for the servers and clients of a fault test: TLS on every
connection, SCRAM for clients, an authorizer, and logins on the coordinators."""

import os
import subprocess

# The test chooses IDs, folders and addresses itself, and leaves the defaults of topics alone.
OWN_KEYS = {"id", "data.dir", "members", "peer.listen", "tls.listen", "node.id", "log.dirs", "listeners",
            "advertised.listeners", "coordinator.connect", "default.replication.factor", "min.insync.replicas"}


def read(path):
    with open(path) as file:
        lines = [line.rstrip("\n") for line in file if "=" in line and not line.startswith("#")]
    return dict(line.split("=", 1) for line in lines)


class Security:
    """One authority, and one certificate that is valid for all `hosts`."""

    def __init__(self, binaries, base, hosts):
        self.folder = os.path.join(base, "secure")
        hosts = sorted(set(hosts))
        for command in ["init", "--hosts", hosts[0]], ["issue", "--replace", "--host", ",".join(hosts)]:
            subprocess.run([f"{binaries}/ottla", "secure", *command, "--dir", self.folder], check=True,
                           stdout=subprocess.DEVNULL)
        self.server = os.path.join(self.folder, "servers", hosts[0])
        self.client_file = os.path.join(self.folder, "client.properties")

    def settings(self, kind):
        """The security settings of a `broker` or a `coordinator`."""
        generated = read(os.path.join(self.server, f"{kind}.properties"))
        return {key: value for key, value in generated.items() if key not in OWN_KEYS}

    def librdkafka(self):
        """The administrator's settings for clients built on librdkafka."""
        settings = read(os.path.join(self.folder, "kcat.properties"))
        del settings["bootstrap.servers"]
        return settings
