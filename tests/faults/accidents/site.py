"""One coordinator and three brokers, with their data in one folder and their logs in another."""

import contextlib
import http.client
import logging
import os
import re
import signal
import subprocess

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from servers import Failed, Process, until

COORDINATOR = "coordinator"
BROKERS = {"broker-1": 1, "broker-2": 2, "broker-3": 3}
SERVERS = [COORDINATOR, *BROKERS]
BUCKET = "bucket"
# The folders of each server, below the site's data. One broker has two log directories.
FOLDERS = {COORDINATOR: [COORDINATOR], "broker-1": ["broker-1"], "broker-2": ["broker-2"],
           "broker-3": ["broker-3a", "broker-3b"]}
BROKER_SETTINGS = {
    "coordinator.session.timeout.ms": 2000, "replica.lag.time.max.ms": 5000,
    "min.insync.replicas": 2, "auto.create.topics.enable": "false", "auto.leader.rebalance.enable": "false",
    "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "group.initial.rebalance.delay.ms": 0,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
    # Whatever would delete records gets its chance within a case.
    "log.retention.check.interval.ms": 400, "log.cleaner.backoff.ms": 400, "log.segment.delete.delay.ms": 100,
    "log.index.interval.bytes": 256, "log.cleaner.dedupe.buffer.size": 2 << 20, "log.journal.bytes": 2 << 20,
    "remote.log.manager.task.interval.ms": 400, "bucket.delete.delay.ms": 400, "bucket.backup.password": "not a secret",
}
# More than a file system adds to a file by itself.
RESERVED_BYTES_MIN = 128 << 10
COMPLAINT = re.compile(r"^\S+ +(WARN|ERROR) |^(ottla[\w-]*|error): ")
# What servers may say whenever they start or stop one after the other. It explains no accident.
ROUTINE = re.compile(r"[Cc]onnection (refused|reset)|for its session to end")

logging.getLogger("kazoo").setLevel(logging.CRITICAL)


class Site:
    def __init__(self, ottla, base, ports, data=None):
        self.ottla, self.base, self.data = ottla, base, data or os.path.join(base, "data")
        self.ports, self.http_ports = dict(zip(SERVERS, ports)), dict(zip(SERVERS, ports[len(SERVERS):]))
        self.coordinators = f"127.0.0.1:{self.ports[COORDINATOR]}"
        self.bootstrap = ",".join(f"127.0.0.1:{self.ports[name]}" for name in BROKERS)
        os.makedirs(base, exist_ok=True)
        self.servers = {name: Process(name, [], None, open(os.path.join(base, f"{name}.log"), "ab")) for name in SERVERS}
        self.folders = dict(FOLDERS)
        # For each server, the words before its command, and the lines that its log had when it was last started.
        self.prefixes, self.marks = {}, {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def path(self, relative):
        return os.path.join(self.data, relative)

    def command(self, name):
        folders = ",".join(map(self.path, self.folders[name]))
        settings = {"http.listen": f"127.0.0.1:{self.http_ports[name]}"}
        if name == COORDINATOR:
            settings |= {"data.dir": folders, "listen": self.coordinators}
        else:
            settings |= {**BROKER_SETTINGS, "node.id": BROKERS[name], "log.dirs": folders, "bucket.url": self.path(BUCKET),
                         "listeners": f"PLAINTEXT://127.0.0.1:{self.ports[name]}", "coordinator.connect": self.coordinators}
        with open(os.path.join(self.base, f"{name}.properties"), "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in settings.items())
        return [*self.prefixes.get(name, []), self.ottla, name.split("-")[0], "serve", "--config", file.name]

    def start(self, names=SERVERS):
        """Starts those of the servers that are not running."""
        for name in names:
            server = self.servers[name]
            if not server.runs():
                server.command, self.marks[name] = self.command(name), len(server.printed())
                server.start()

    def has_started(self, name):
        """Whether the server has said that it listens since it was last started, or has exited."""
        server = self.servers[name]
        return not server.runs() or any(" listens on " in line for line in server.printed()[self.marks[name]:])

    def start_and_wait(self, name):
        self.start([name])
        until(lambda: self.has_started(name), f"{name} has started", pause_s=0.05)
        if not self.servers[name].runs():
            raise Failed(f"{name} does not start: {self.servers[name].printed()[-3:]}")

    def stop(self, names, patience_s=30):
        """Stops servers cleanly, one after the other. Kills those that take too long, as an operator would."""
        for server in (self.servers[name] for name in names):
            if server.runs():
                server.signal(signal.SIGTERM)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    server.process.wait(patience_s)
                server.kill()

    def pause(self):
        for server in self.servers.values():
            server.pause()

    def kill(self):
        for server in self.servers.values():
            server.kill()

    def ended(self):
        return [name for name, server in self.servers.items() if not server.runs()]

    def run(self, *arguments, text=""):
        """Runs a command of `ottla`."""
        command = [self.ottla, *arguments]
        environment = {**os.environ, "OTTLA_BOOTSTRAP_SERVER": self.bootstrap, "OTTLA_COORDINATORS": self.coordinators,
                       "OTTLA_COMMAND_CONFIG": ""}
        try:
            done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=60, env=environment)
        except subprocess.TimeoutExpired:
            raise Failed(f"`ottla {' '.join(arguments)}` is still running after 60 s") from None
        if done.returncode != 0:
            raise Failed(f"`ottla {' '.join(arguments)}` failed: {done.stderr.strip()}")

    @contextlib.contextmanager
    def tree(self):
        """A session with the coordinator."""
        client = KazooClient(self.coordinators)
        client.start(timeout=60)
        try:
            yield client
        finally:
            client.stop()
            client.close()

    def get(self, name, path):
        """The status and the text of one of a server's pages; no status if it does not answer."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http_ports[name], timeout=5)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException):
            return None, ""
        finally:
            connection.close()

    def complaints(self, usual=()):
        """What the servers report as wrong: when they exit, in their logs and in /health. Leaves out what is like one
        of the `usual` complaints."""
        found, usual = [], set(map(shape, usual))
        for name, server in self.servers.items():
            lines = [re.sub(r"^\d\S+Z +", "", line) for line in server.printed() if COMPLAINT.search(line)]
            status, text = self.get(name, "/health") if server.runs() else (None, "")
            lines += [f"/health: {line}" for line in text.splitlines() if status != 200 or line.startswith("warning")]
            found += [f"{name}: {line}" for line in lines if not ROUTINE.search(line)]
        found.sort(key=lambda line: (": WARN " in line, ": ERROR " in line))
        return [line for line in found if shape(line) not in usual]

    def crashes(self):
        return [f"{name}: {line}" for name, server in self.servers.items() for line in server.printed()
                if re.search("panicked|overflowed its stack", line)]


def shape(complaint):
    return re.sub(r"\d+", "N", complaint)


def copy(source, destination):
    """Copies a folder with the times of its files, and with the blocks that they hold beyond their ends."""
    subprocess.run(["cp", "--archive", "--sparse=never", source, destination], check=True)
    for parent, _, names in os.walk(source):
        for path in (os.path.join(parent, name) for name in names):
            stat = os.stat(path)
            if stat.st_blocks * 512 > stat.st_size + RESERVED_BYTES_MIN:
                subprocess.run(["fallocate", "--keep-size", "--length", str(stat.st_blocks * 512),
                                os.path.join(destination, os.path.relpath(path, source))], check=True)


def read_tree(client, path="/"):
    """The data and the stat of a znode and its descendants by path, parents first. ZooKeeper's own are left out."""
    nodes = {} if path == "/" else {path: client.get(path)}
    for name in sorted(client.get_children(path)):
        child = f"{path.rstrip('/')}/{name}"
        if child != "/zookeeper":
            # Ephemeral nodes may vanish meanwhile.
            with contextlib.suppress(NoNodeError):
                nodes |= read_tree(client, child)
    return nodes
