"""Three coordinators, three brokers and a load generator, as processes."""

import hashlib
import itertools
import json
import os
import re
import select
import signal
import subprocess
import sys
import time

from secure import Security

NODES = (1, 2, 3)
TOPIC, PARTITIONS = "faults", 12
SESSION_TIMEOUT_MS, LAG_TIME_MS, TIMEOUT_S = 2000, 3000, 90
LOAD_TIMEOUT_S = 180
CLIENT_PORT, PEER_PORT, BROKER_PORT = 2181, 2881, 9092


class Failed(Exception):
    """A condition that does not hold, as a sentence."""


def until(condition, what, timeout_s=TIMEOUT_S, pause_s=0.1):
    """Waits for a condition. Returns how long that took, in seconds."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > timeout_s:
            raise Failed(f"timed out after {timeout_s} s, waiting until {what}")
        time.sleep(pause_s)
    return time.monotonic() - began


class Process:
    """A server process that can be started again after a fault."""

    def __init__(self, name, command, folder, log):
        self.name, self.command, self.folder, self.log = name, command, folder, log
        self.process = None

    def start(self):
        assert not self.runs(), f"{self.name} is already running"
        self.process = subprocess.Popen(self.command, stdout=self.log, stderr=self.log)

    def signal(self, number):
        self.process.send_signal(number)

    def pause(self):
        """Suspends the process. On a busy machine its threads run on for a while, so wait for them."""
        self.signal(signal.SIGSTOP)
        until(self.stands_still, f"{self.name} is suspended", pause_s=0.001)

    def stands_still(self):
        tasks = f"/proc/{self.process.pid}/task"
        states = []
        for task in os.listdir(tasks):
            with open(os.path.join(tasks, task, "stat")) as stat:
                states.append(stat.read().rsplit(")", 1)[1].split()[0])
        # A thread in uninterruptible sleep (D) stops as soon as its disk answers.
        return all(state in "TD" for state in states)

    def kill(self):
        self.signal(signal.SIGKILL)
        self.wait()

    def wait(self):
        try:
            self.process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise Failed(f"{self.name} is still running after {TIMEOUT_S} s") from None

    def terminate(self):
        self.signal(signal.SIGTERM)
        self.wait()
        if self.process.returncode != 0:
            raise Failed(f"{self.name} exited with status {self.process.returncode}")

    def runs(self):
        return self.process is not None and self.process.poll() is None


class Cluster:
    def __init__(self, binaries, base, network, disks, is_secure=False):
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
            self.brokers[node] = self.server("broker", node, base, self.broker_settings(node))

    def member_settings(self, node):
        listen = self.network.address("coordinator", node, CLIENT_PORT)
        members = ",".join(f"{each}={self.network.address('coordinator', each, PEER_PORT)}" for each in NODES)
        if self.security:
            return {**self.security.settings("coordinator"), "members": members, "tls.listen": listen}
        # Clients in other network namespaces count as other machines.
        opened = {"insecure.listeners": "CLIENT"} if self.network.can_be_cut else {}
        return {"members": members, "listen": listen, "peer.key": "of a test", **opened}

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
            if process.runs():
                process.signal(signal.SIGCONT)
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
            return until(lambda: self.are_registered(3) and self.is_whole(), "every replica is in sync")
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


class Load:
    """The load generator, `load/main.rs`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.process = subprocess.Popen([
            f"{cluster.binaries}/replication-load", "--bootstrap-server", cluster.bootstrap(),
            "--topic", TOPIC, "--partitions", str(PARTITIONS), *cluster.login],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=cluster.log, text=True)

    def request(self, command):
        try:
            self.process.stdin.write(f"{command}\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            raise Failed(f"the load generator ended before the command `{command}`") from None
        # Every command has one line of output and only one is in progress, so no line can be buffered.
        if not select.select([self.process.stdout], [], [], LOAD_TIMEOUT_S)[0]:
            raise Failed(f"the load generator did not answer `{command}` within {LOAD_TIMEOUT_S} s")
        line = self.process.stdout.readline()
        if not line:
            raise Failed(f"the load generator exited with status {self.process.wait()}")
        return json.loads(line)

    def goes_on(self):
        """Waits until every partition acknowledges new records, since the metadata that brokers report may
        be older than the fault. Returns how long that took, in seconds."""
        self.request("pulse")
        silent = {}

        def are_all():
            nonlocal silent
            # All partitions must be alive in the same interval.
            silent = self.request("pulse")["silent"]
            return not silent

        try:
            return until(are_all, "every partition acknowledges records", pause_s=0.5)
        except Failed as failed:
            silent_partitions = [each for each in self.cluster.partitions()
                                 if str(each["partition"]) in silent]
            raise Failed(f"{failed}; silent partitions with their writers' last errors: {silent}; "
                         f"their metadata: {silent_partitions}; {self.cluster.ended()}") from None

    def end(self):
        self.process.kill()
        self.process.wait(TIMEOUT_S)
