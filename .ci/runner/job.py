"""One running step. It is a session of its own, so that all of its processes can be ended."""

import contextlib
import os
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from .steps import Step

SKIPPED_STATUS = 77
# How long an interrupted step gets to stop its servers and to remove its mounts and networks.
CLEANUP_S = 45


@dataclass(frozen=True)
class Outcome:
    step: Step
    result: Literal["passed", "failed", "skipped", "stopped"]
    seconds: int
    log: Path
    cause: str = ""


class Job:
    def __init__(self, step: Step, top: Path, environment: dict[str, str], log: Path) -> None:
        self.step, self.log, self.began = step, log, time.monotonic()
        self.kill_at: float | None = None
        self.is_overdue = False
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                ["bash", "-o", "pipefail", "-c", step.run],
                cwd=top,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def interrupt(self) -> None:
        """Sends SIGINT, since Python runs no `finally` after SIGTERM."""
        if self.kill_at is None and self.process.poll() is None:
            self.kill_at = time.monotonic() + CLEANUP_S
            self.signal(signal.SIGINT)

    def outcome(self) -> Outcome | None:
        """None while it runs. Also enforces the step's limit."""
        now, status = time.monotonic(), self.process.poll()
        if status is None:
            if self.kill_at is None and now - self.began > self.step.limit_s:
                self.interrupt()
                self.is_overdue = self.kill_at is not None
            elif self.kill_at is not None and now > self.kill_at:
                self.signal(signal.SIGKILL)
            return None
        self.signal(signal.SIGKILL)
        seconds = round(now - self.began)
        if self.is_overdue:
            return Outcome(self.step, "failed", seconds, self.log, f"not done after {self.step.limit_s} s")
        if self.kill_at is not None:
            return Outcome(self.step, "stopped", seconds, self.log)
        if status == 0:
            return Outcome(self.step, "passed", seconds, self.log)
        result: Literal["skipped", "failed"] = "skipped" if status == SKIPPED_STATUS else "failed"
        return Outcome(self.step, result, seconds, self.log, f"exit status {status}")

    def signal(self, number: signal.Signals) -> None:
        """Signals the whole session: `timeout` puts its command into another process group."""
        for pid in [int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()]:
            with contextlib.suppress(OSError):
                if os.getsid(pid) == self.process.pid:
                    os.kill(pid, number)
