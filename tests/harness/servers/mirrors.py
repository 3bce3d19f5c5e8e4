"""The two sides of a mirror, on the loopback interface: clusters of Apache Kafka and of Ottla."""

import json
import os
import subprocess

from .local import Servers
from .ports import free_ports
from .process import Failed, until

KAFKA = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "compat", "java", "kafka")
TIMEOUT_S = 300


class Side(Servers):
    """Brokers 1 to `count`. `binaries` is a folder with `ottla`, `ottla-broker` and `ottla-coordinator`."""

    def __init__(self, binaries, base, count):
        os.makedirs(base)
        super().__init__(binaries, base)
        self.ports = dict(enumerate(free_ports(count), 1))
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())

    def attempt(self, *command):
        """Runs an `ottla` command against this cluster, with --json."""
        line = [f"{self.program}/ottla", *map(str, command), "-b", self.bootstrap, "--json"]
        try:
            return subprocess.run(line, capture_output=True, text=True, timeout=TIMEOUT_S, stdin=subprocess.DEVNULL,
                                  env={**os.environ, "OTTLA_COMMAND_CONFIG": ""})
        except subprocess.TimeoutExpired:
            raise Failed(f"`{' '.join(line)}` is still running after {TIMEOUT_S} s") from None

    def ottla(self, *command):
        """The same for a command that must succeed. Returns the last value that it prints."""
        done = self.attempt(*command)
        if done.returncode != 0:
            raise Failed(f"`ottla {' '.join(map(str, command))}` failed: {done.stderr.strip()} {done.stdout[-1500:]}")
        return json.loads(done.stdout.splitlines()[-1]) if done.stdout else None

    def until_ready(self):
        for node, port in self.ports.items():
            self.brokers[node].until_it_listens(port)

        def are_registered():
            done = self.attempt("cluster", "describe")
            brokers = json.loads(done.stdout)["brokers"] if done.returncode == 0 else []
            return sum(not broker["fenced"] for broker in brokers) == len(self.ports)

        until(are_registered, "all brokers are registered", TIMEOUT_S, pause_s=0.5)


class Kafka(Side):
    """Each broker is a KRaft controller too. `java_flags` replace the usual size of the heap."""

    def __init__(self, binaries, base, count, settings=(), java_flags=None):
        super().__init__(binaries, base, count)
        controllers = dict(enumerate(free_ports(count), 1))
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in controllers.items())
        environment = {**os.environ, "KAFKA_PLAIN": "1" if count >= 3 else "", "KAFKA_HEAP_OPTS": java_flags or ""}
        for node, port in self.ports.items():
            self.add_kafka(KAFKA, node, port, [
                f"node.id={node}", f"controller.quorum.voters={voters}",
                f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controllers[node]}", *settings,
            ], env=environment)


class Ottla(Side):
    def __init__(self, binaries, base, count, settings=()):
        super().__init__(binaries, base, count)
        self.add_coordinators()
        for node, port in self.ports.items():
            self.add_broker(node, port, settings)

    def until_copied(self, mirror, topics):
        """Waits until a mirror has this many topics, and none of them lags."""
        status = None

        def is_copied():
            nonlocal status
            status = self.ottla("mirror", "status", mirror)
            progress = status["progress"]
            if progress["state"] == "stopped":
                raise Failed("the mirror has stopped")
            return len(status["topics"]) == topics and progress["state"] == "caught_up" and progress["lag"] == 0

        try:
            until(is_copied, f"mirror {mirror} has copied everything", TIMEOUT_S, pause_s=0.3)
        except Failed as failed:
            stopped = [(topic["name"], topic["stopped"]) for topic in status["topics"] if topic["stopped"]] if status else []
            raise Failed(f"{failed}: {status and (status['progress'], status['problems'])} {stopped}") from None
