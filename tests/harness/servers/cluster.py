"""Three coordinators and three brokers, as processes."""

import hashlib
import itertools
import json
import os
import re
import subprocess

from .health import Health
from .process import Failed, Process, until
from .secure import Security

NODES = (1, 2, 3)
TOPIC, PARTITIONS = "faults", 12
SESSION_TIMEOUT_MS, LAG_TIME_MS = 2000, 3000
CLIENT_PORT, PEER_PORT, BROKER_PORT = 2181, 2881, 9092


class Cluster:
    def __init__(self, binaries, base, network, disks, is_secure=False, more_settings=None):
        """`more_settings` are configs of the brokers."""
        self.binaries, self.network, self.disks = binaries, network, disks
        self.log_path = os.path.join(base, "servers.log")
        self.log = open(self.log_path, "ab")
        self.members, self.brokers = {}, {}
        # How long the coordinators have no majority in the cell no-majority.
        self.outage_s = 60
        # Brokers that must not be asked, since their metadata may be stale.
        self.harmed = set()
        self.coordinators = ",".join(
            network.address("coordinator", node, CLIENT_PORT) for node in NODES)
        addresses = [*self.coordinators.split(","), *map(self.address, NODES)]
        hosts = [address.rsplit(":", 1)[0] for address in addresses]
        self.security = Security(binaries, base, hosts) if is_secure else None
        # The flags with which `ottla` and the load generator log in.
        self.login = ["--command-config", self.security.client_file] if is_secure else []
        for node in NODES:
            self.members[node] = self.server("coordinator", node, base, self.member_settings(node))
            settings = {**self.broker_settings(node), **(more_settings or {})}
            self.brokers[node] = self.server("broker", node, base, settings)

    def member_settings(self, node):
        listen = self.network.address("coordinator", node, CLIENT_PORT)
        members = ",".join(f"{each}={self.network.address('coordinator', each, PEER_PORT)}" for each in NODES)
        if self.security:
            return {**self.security.settings("coordinator"), "members": members, "tls.listen": listen}
        # Clients in other network namespaces count as other machines.
        opened = {"insecure.listeners": "CLIENT"} if self.network.can_be_cut else {}
        return {"members": members, "listen": listen, "peer.key": "the peer key of a test", **opened}

    def broker_settings(self, node):
        settings = {"coordinator.connect": self.coordinators, "replica.lag.time.max.ms": LAG_TIME_MS,
                    "coordinator.session.timeout.ms": SESSION_TIMEOUT_MS}
        if self.security:
            return {**self.security.settings("broker"), **settings, "listeners": f"SASL_SSL://{self.address(node)}"}
        opened = {"insecure.listeners": "PLAINTEXT"} if self.network.can_be_cut else {}
        return {**settings, "listeners": f"PLAINTEXT://{self.address(node)}", **opened}

    def server(self, kind, node, base, settings):
        folder, config = self.folder_of(kind, node, base), os.path.join(base, f"{kind}-{node}.properties")
        with open(config, "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in settings.items())
        command = [f"{self.binaries}/ottla-{kind}", "serve", "--id", str(node), "--dir", folder, "--config", config]
        return Process(f"{kind} {node}", self.network.command((kind, node), command), folder, self.log)

    def folder_of(self, kind, node, base):
        disk = self.disks.get((kind, node))
        return os.path.join(disk.mount_point if disk else base, f"{kind}-{node}")

    def address(self, node):
        return self.network.address("broker", node, BROKER_PORT)

    def bootstrap(self):
        return ",".join(self.address(node) for node in NODES if node not in self.harmed)

    def start(self):
        for process in [*self.members.values(), *self.brokers.values()]:
            process.start()

    def stop(self):
        for process in [*self.brokers.values(), *self.members.values()]:
            process.kill()

    def ottla(self, *command):
        """Runs an `ottla` command against the brokers. Returns its JSON output, or `None` if it failed."""
        return self.run([*command, "-b", self.bootstrap()])

    def ottla_of_members(self, *command):
        """The same against the coordinators."""
        return self.run([*command, "-c", self.coordinators])

    def run(self, command):
        try:
            done = subprocess.run([f"{self.binaries}/ottla", *command, *self.login, "--json"],
                                  capture_output=True, text=True, timeout=60)
        except subprocess.TimeoutExpired:
            return None
        if done.returncode != 0:
            return None
        return [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]

    def health(self):
        return Health(f"{self.binaries}/ottla", self.bootstrap(), ["--brokers", str(len(NODES)), *self.login])

    def retry(self, *command):
        """Repeats an `ottla` command until it succeeds."""
        until(lambda: self.ottla(*command) is not None, f"`ottla {' '.join(command)}` succeeds",
              timeout_s=30)

    def partitions(self):
        found = self.ottla("topics", "describe", TOPIC)
        return found[0]["partitions"] if found else []

    def leader(self):
        """The broker that leads partition 0."""
        leader = None

        def is_known():
            nonlocal leader
            found = self.partitions()
            leader = found[0]["leader"] if found else None
            return leader in self.brokers

        until(is_known, "partition 0 has a leader")
        return leader

    def others(self, node):
        return [other for other in NODES if other != node]

    def controller(self):
        controller = None

        def is_known():
            nonlocal controller
            found = self.ottla("cluster", "describe")
            controller = found[0]["controller"] if found else None
            return controller in self.brokers

        until(is_known, "the cluster has a controller")
        return controller

    def is_whole(self):
        found = self.partitions()
        return len(found) == PARTITIONS and all(
            len(partition["isr"]) == 3 and partition["leader"] is not None for partition in found)

    def are_registered(self, count):
        found = self.ottla("cluster", "describe")
        return bool(found) and len(found[0]["brokers"]) == count

    def heals(self):
        """Waits until all brokers are registered and all replicas in sync. Returns how long that took."""
        self.harmed.clear()
        try:
            # A broker whose disk fails again and again waits up to 96 s before it rejoins.
            return until(lambda: self.are_registered(3) and self.is_whole(), "every replica is in sync", timeout_s=180)
        except Failed as failed:
            raise Failed(f"{failed}; {self.ended()}") from None

    def ended(self):
        """Names the processes that are not running and quotes the last errors of the log."""
        ended = [process.name for process in [*self.members.values(), *self.brokers.values()]
                 if not process.runs()]
        with open(self.log_path, errors="replace") as log:
            errors = [line.strip() for line in log if re.search(r"^ottla-\w+: | ERROR ", line)]
        return f"not running: {', '.join(ended) or 'none'}; last errors: {errors[-3:]}"

    def complaints(self, may_say):
        """Log lines of crashes, and errors that do not match `may_say`."""
        with open(self.log_path, errors="replace") as log:
            return [line.strip() for line in log
                    if re.search(r"panicked|overflowed its stack", line)
                    or " ERROR " in line and not (may_say and re.search(may_say, line))]

    def logs_of(self, node, topics):
        """A digest of each partition's log on a broker."""
        digests = []
        for topic, number in itertools.product(topics, range(PARTITIONS)):
            folder = os.path.join(self.brokers[node].folder, f"{topic}-{number}")
            digest = hashlib.sha256()
            for name in sorted(name for name in os.listdir(folder) if name.endswith(".log")):
                with open(os.path.join(folder, name), "rb") as file:
                    digest.update(file.read())
            digests.append(digest.hexdigest())
        return digests

    def differing(self, topics=(TOPIC,)):
        """The number of partitions whose replicas have different logs. The brokers must be stopped."""
        logs = [self.logs_of(node, topics) for node in NODES]
        return sum(len(set(partition)) > 1 for partition in zip(*logs))
