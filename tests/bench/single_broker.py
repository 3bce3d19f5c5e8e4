"""One broker of Ottla or of Kafka with its default configuration, for the comparisons that keep both running."""

import os
import signal
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "harness"))
from ports import free_port

PARTITIONS = 6


class Server:
    """A server in its own folder. `stop` also kills its child processes."""

    def __init__(self, kind, arguments, program=None):
        """`kind` is "kafka", or the name of a build of Ottla: `program`, or else `arguments.ottla`."""
        self.kind, self.arguments = kind, arguments
        self.folder = tempfile.TemporaryDirectory(prefix="compare-")
        self.port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        if kind == "kafka":
            command = [arguments.kafka, "serve", str(self.port), self.folder.name]
        else:
            command = [
                program or arguments.ottla, "dev", "--dir", self.folder.name, "--port", str(self.port),
                "--coordinator-port", str(free_port())]
            for setting in arguments.config:
                command += ["--config", setting]
        log = open(os.path.join(self.folder.name, "server.out"), "w")
        self.process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def create_topic(self, name):
        """Creates a topic as soon as the server is ready."""
        deadline = time.monotonic() + 60
        command = [
            self.arguments.ottla, "topics", "create", name, "--partitions", str(PARTITIONS), "-b", self.bootstrap]
        while (done := subprocess.run(command, capture_output=True, text=True)).returncode != 0:
            if time.monotonic() > deadline or self.process.poll() is not None:
                sys.exit(f"{self.kind}: cannot create a topic: {done.stderr}")
            time.sleep(0.5)

    def sum_of_processes(self, measure):
        total = 0
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            try:
                if os.getpgid(pid) == self.process.pid:
                    total += measure(pid)
            except OSError:
                pass
        return total

    def cpu_seconds(self):
        # This is the ID of a process's CPU clock, which is finer than the ticks in /proc.
        return self.sum_of_processes(lambda pid: time.clock_gettime(~pid << 3 | 2))

    def resident_mb(self):
        def pages(pid):
            with open(f"/proc/{pid}/statm") as statm:
                return int(statm.read().split()[1])

        return self.sum_of_processes(pages) * os.sysconf("SC_PAGE_SIZE") / 2**20

    def stop(self):
        try:
            os.killpg(self.process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self.process.wait()
        self.folder.cleanup()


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
