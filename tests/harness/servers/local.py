"""Servers on the loopback interface, with their defaults unless the test sets something else."""

import os

from .ports import free_port, free_ports
from .process import Process


def flags(flag, values):
    return [word for value in values for word in (flag, value)]


class DevServer(Process):
    """`ottla dev`, which keeps its ports when it is started again. `configs` are KEY=VALUE."""

    def __init__(self, ottla, folder, log, configs=(), more_flags=()):
        self.port, coordinator_port = free_ports(2)
        self.address = f"127.0.0.1:{self.port}"
        super().__init__("ottla dev", [
            ottla, "dev", "--dir", folder, "--port", str(self.port), "--coordinator-port", str(coordinator_port),
            *flags("--config", configs), *more_flags], folder, log)

    def start(self):
        """Returns the time until the broker's port is open, in seconds."""
        super().start()
        return self.until_it_listens(self.port)


class Servers:
    """Processes whose data and logs are in one folder. They are created here, and started by `start` or one by one.

    `program` is either the program `ottla` or a folder with `ottla-broker` and `ottla-coordinator`."""

    def __init__(self, program, base):
        self.program, self.base = program, base
        self.processes, self.members, self.brokers = [], {}, {}
        self.coordinators = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def add(self, name, command, **options):
        """Any program. Its folder is NAME, and its log NAME.log."""
        folder = os.path.join(self.base, name)
        self.processes.append(Process(name, command, folder, open(f"{folder}.log", "ab"), **options))
        return self.processes[-1]

    def serve(self, kind, node):
        program = [f"{self.program}/ottla-{kind}"] if os.path.isdir(self.program) else [self.program, kind]
        return [*program, "serve", "--id", str(node), "--dir", os.path.join(self.base, f"{kind}-{node}")]

    def add_coordinators(self, ports=None, peer_ports=()):
        """A member for each of the clients' `ports`; by default one."""
        addresses = [f"127.0.0.1:{port}" for port in ports or [free_port()]]
        peers = ",".join(f"{node}=127.0.0.1:{port}" for node, port in enumerate(peer_ports, 1))
        self.coordinators = ",".join(addresses)
        for node, address in enumerate(addresses, 1):
            self.members[node] = self.add(f"coordinator-{node}", [
                *self.serve("coordinator", node), "--listen", address, *(["--members", peers] if peers else [])])

    def add_broker(self, node, port, settings=(), protocol="PLAINTEXT", **options):
        """`settings` are KEY=VALUE."""
        self.brokers[node] = self.add(f"broker-{node}", [
            *self.serve("broker", node), "--coordinators", self.coordinators,
            *flags("--override", [f"listeners={protocol}://127.0.0.1:{port}", *settings])], **options)
        return self.brokers[node]

    def add_kafka(self, script, node, port, settings=(), **options):
        """A broker of Apache Kafka. `script` is tests/compat/java/kafka."""
        folder = os.path.join(self.base, f"broker-{node}")
        self.brokers[node] = self.add(f"broker-{node}", [script, "serve", str(port), folder, *settings], **options)

    def add_dev(self, configs=(), name="dev", more_flags=()):
        folder = os.path.join(self.base, name)
        self.processes.append(DevServer(self.program, folder, open(f"{folder}.log", "ab"), configs, more_flags))
        return self.processes[-1]

    def start(self):
        """Starts those that are not running."""
        for process in self.processes:
            if not process.runs():
                process.start()

    def stop(self):
        for process in reversed(self.processes):
            process.kill()

    def all_run(self):
        return all(process.runs() for process in self.processes)

    def cpu_seconds(self):
        return sum(process.cpu_seconds() for process in self.processes if process.runs())

    def memory_mb(self, field="VmRSS"):
        return sum(process.memory_mb(field) for process in self.processes if process.runs())

    def lines(self):
        """The lines of all logs, each after the name of its server."""
        return [f"{process.name}: {line}" for process in self.processes for line in process.printed()]
