"""One broker of Ottla or of Kafka with its default configuration, for the comparisons that keep both running."""

import contextlib
import glob
import os
import subprocess
import sys
import tempfile
import time

from servers.local import Servers
from servers.ports import free_ports
from servers.process import until

PARTITIONS = 6


class SingleBroker(Servers):
    def __init__(self, kind, arguments, configs=()):
        """`kind` is "kafka", or any other name for `arguments.ottla`."""
        self.kind, self.arguments = kind, arguments
        self.folder = tempfile.TemporaryDirectory(prefix="compare-")
        super().__init__(arguments.ottla, self.folder.name)
        if kind == "kafka":
            port, controller = free_ports(2)
            self.add_kafka(arguments.kafka, 1, port, [
                f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
                f"controller.quorum.voters=1@127.0.0.1:{controller}", *configs])
        else:
            port = self.add_dev(configs).port
        self.bootstrap = f"127.0.0.1:{port}"
        self.start()

    def create_topic(self, name, configs=()):
        """Creates a topic as soon as the server is ready."""
        deadline = time.monotonic() + 60
        command = [
            self.arguments.ottla, "topics", "create", name, "--partitions", str(PARTITIONS), "-b", self.bootstrap]
        command += [word for config in configs for word in ("--config", config)]
        while (done := subprocess.run(command, capture_output=True, text=True)).returncode != 0:
            if time.monotonic() > deadline or not self.all_run():
                sys.exit(f"{self.kind}: cannot create a topic: {done.stderr}")
            time.sleep(0.5)
        # A producer that comes before Kafka has created the logs can stall.
        time.sleep(0.3)

    def purge_topic(self, name: str) -> None:
        """Freeing its blocks must not fall into the next measurement. The broker needs a short `log.segment.delete.delay.ms`."""
        subprocess.run([self.arguments.ottla, "topics", "delete", name, "-b", self.bootstrap], check=True, capture_output=True)
        until(lambda: not has_files_of(self, name), f"{self.kind} has freed the files of {name}")
        os.sync()

    def stop(self):
        super().stop()
        self.folder.cleanup()


def has_files_of(servers: Servers, topic: str) -> bool:
    """Ottla keeps a removed file open until it has freed its blocks. Only Linux shows that."""
    paths = glob.glob(f"{servers.base}/**/{topic}-*", recursive=True)
    for process in servers.processes:
        for link in glob.glob(f"/proc/{process.process.pid}/fd/*"):
            with contextlib.suppress(OSError):
                paths.append(os.readlink(link))
    return any(f"/{topic}-" in path for path in paths)


def fdatasync_ms():
    with tempfile.NamedTemporaryFile(prefix="compare-") as file:
        times = []
        for _ in range(200):
            os.write(file.fileno(), b"x" * 4096)
            began = time.perf_counter()
            os.fdatasync(file.fileno())
            times.append((time.perf_counter() - began) * 1000)
    times.sort()
    return times[100], times[198]
