"""Runs pieces of work side by side, each in a child process with a process group of its own. A client that hangs, or a
server that is left over, then ends with its piece."""

import contextlib
import dataclasses
import multiprocessing.connection
import os
import shutil
import signal
import subprocess
import sys
import time
import traceback

from servers import Failed
from servers.ports import free_ports

PORTS_PER_JOB = 10


@dataclasses.dataclass
class Outcome:
    value: object = None
    error: str = None
    seconds: float = 0
    cpu_seconds: float = 0


class Job:
    def __init__(self, work, item, ports):
        self.item, self.ports, self.began = item, ports, time.monotonic()
        self.results, sender = multiprocessing.Pipe(duplex=False)
        sys.stdout.flush()
        self.pid = os.fork()
        if self.pid == 0:
            try:
                os.setpgid(0, 0)
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                sender.send(attempt(work, item, ports))
            finally:
                os._exit(0)
        sender.close()

    def end(self):
        for kill in os.killpg, os.kill:
            with contextlib.suppress(ProcessLookupError):
                kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        self.results.close()

    def outcome(self):
        seconds = time.monotonic() - self.began
        try:
            outcome = self.results.recv() if self.results.poll() else Outcome(error=f"no verdict after {seconds:.0f} s")
        except EOFError:
            outcome = Outcome(error="the test's own process crashed")
        outcome.seconds = seconds
        return outcome


def attempt(work, item, ports):
    try:
        outcome = Outcome(value=work(item, ports))
    except Failed as failed:
        outcome = Outcome(error=str(failed))
    except Exception:
        outcome = Outcome(error=f"an error in the test itself: {traceback.format_exc()}")
    outcome.cpu_seconds = sum(os.times()[:4])
    return outcome


def run(work, items, count, timeout_s=600):
    """Calls `work(item, ports)` for each item, `count` at a time, and yields each item with its `Outcome`.

    The ports are chosen here, since those of a stopped server look free to the other children. No later call of `run`
    gets them again: a copied cluster still dials the addresses of its original."""
    waiting, running = list(reversed(items)), []
    unused = [free_ports(PORTS_PER_JOB) for _ in range(count)]
    try:
        while waiting or running:
            while waiting and unused:
                running.append(Job(work, waiting.pop(), unused.pop(0)))
            ready = multiprocessing.connection.wait([job.results for job in running], timeout=1)
            for job in [job for job in running if job.results in ready or time.monotonic() - job.began > timeout_s]:
                outcome = job.outcome()
                running.remove(job)
                job.end()
                unused.append(job.ports)
                yield job.item, outcome
    finally:
        for job in running:
            job.end()


def remove(folder):
    """Removes the folder of a job, with whatever the job has mounted in it."""
    with open("/proc/self/mounts") as mounts:
        points = [line.split()[1].replace("\\040", " ") for line in mounts]
    for point in reversed(points):
        if point.startswith(os.path.realpath(folder) + os.sep):
            subprocess.run(["umount", "--lazy", point], check=False)
    make_readable(folder)
    shutil.rmtree(folder, ignore_errors=True)


def make_readable(folder):
    subprocess.run(["chmod", "-R", "u+rwX", folder], check=False, stderr=subprocess.DEVNULL)
