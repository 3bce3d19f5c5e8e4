"""One server process, and waiting for conditions."""

import os
import signal
import socket
import subprocess
import time

TIMEOUT_S = 90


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
    """A server process that can be started again after a fault. `log` is an open file; `options` go to `Popen`."""

    def __init__(self, name, command, folder, log, **options):
        self.name, self.command, self.folder, self.log = name, command, folder, log
        self.options, self.process = options, None

    def start(self):
        assert not self.runs(), f"{self.name} is already running"
        self.process = subprocess.Popen(self.command, stdout=self.log, stderr=self.log, **self.options)

    def until_it_listens(self, port):
        """Waits until the port is open on the loopback interface. Returns how long that took, in seconds."""
        def listens():
            if not self.runs():
                raise Failed(f"{self.name} exited with status {self.process.returncode}: {self.printed()[-5:]}")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        return until(listens, f"{self.name} listens", pause_s=0.01)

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
        if self.runs():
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

    def printed(self):
        """The complete lines of its log."""
        with open(self.log.name, errors="replace") as log:
            return log.read().split("\n")[:-1]

    def cpu_seconds(self):
        # This is the ID of a process's CPU clock, which is finer than the ticks in /proc.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def memory_mb(self, field="VmRSS"):
        """A field of /proc/PID/status."""
        with open(f"/proc/{self.process.pid}/status") as status:
            return sum(int(line.split()[1]) for line in status if line.startswith(f"{field}:")) / 1024
