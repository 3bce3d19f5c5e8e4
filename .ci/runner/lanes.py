"""Runs steps, at most two at a time, and reports their outcomes."""

import math
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from .job import Job, Outcome
from .steps import Step

# One range of ports for each step that can run at a time. See tests/harness/servers/ports.py.
PORT_RANGES = ("10000-15999", "16000-21999")


@dataclass
class Lanes:
    top: Path
    logs: Path
    environment: dict[str, str]
    # On the monotonic clock. From then on running steps are interrupted, and no others start.
    deadline: float = math.inf
    outcomes: list[Outcome] = field(default_factory=list)

    def seconds_left(self) -> float:
        return self.deadline - time.monotonic()

    def skip(self, step: Step, cause: str) -> Outcome:
        """Reports a step as skipped without starting it."""
        outcome = Outcome(step, "skipped", 0, self.logs / f"{step.name}.log", cause)
        outcome.log.write_text(f"skipped: {cause}\n")
        self.outcomes.append(outcome)
        print(f"=== {step.name} {verdict(outcome)}")
        return outcome

    def run(self, steps: list[Step], variables: dict[str, str], may_start: Callable[[Step], bool]) -> Iterator[Outcome]:
        """Starts the steps in their order, as far as their lanes allow. Leaves out those that `may_start` refuses."""
        waiting = list(steps)
        jobs: dict[str, Job] = {}
        try:
            while True:
                waiting = [step for step in waiting if self.seconds_left() > 0 and may_start(step)]
                for ports in [ports for ports in PORT_RANGES if ports not in jobs]:
                    if step := next_step(waiting, [job.step for job in jobs.values()]):
                        waiting.remove(step)
                        print(f"=== {step.name} starts: {step.run}")
                        environment = {**self.environment, **variables, "OTTLA_TEST_PORTS": ports}
                        jobs[ports] = Job(step, self.top, environment, self.logs / f"{step.name}.log")
                if not jobs:
                    return
                time.sleep(0.05)
                for ports, job in list(jobs.items()):
                    if self.seconds_left() <= 0:
                        job.interrupt()
                    if outcome := job.outcome():
                        del jobs[ports]
                        self.outcomes.append(outcome)
                        yield outcome
                        print(*lines_of(outcome), f"=== {outcome.step.name} {verdict(outcome)}", sep="\n")
        finally:
            # Steps still run here only after an error, such as a closed pipe.
            for job in jobs.values():
                job.interrupt()
            for job in jobs.values():
                while job.outcome() is None:
                    time.sleep(0.05)


def next_step(waiting: list[Step], running: list[Step]) -> Step | None:
    for step in waiting:
        if all(step.can_run_beside(other) for other in running):
            return step
        if step.alone:
            # No later step may overtake it, or it would never find the machine idle.
            return None
    return None


def verdict(outcome: Outcome) -> str:
    result = "FAILED" if outcome.result == "failed" else outcome.result
    return f"{result} in {outcome.seconds} s" + (f" ({outcome.cause})" if outcome.cause else "")


def lines_of(outcome: Outcome) -> list[str]:
    return outcome.log.read_text(errors="replace").splitlines()


def excerpt(outcome: Outcome) -> list[str]:
    """The first panics and the end of the output, without backtraces and passed tests."""
    lines = [line[:500] for line in lines_of(outcome) if not re.match(r"test .* ok$| +\d+: | +at \S+:\d+", line)]
    panics = [number for number, line in enumerate(lines) if "panicked at" in line][:5]
    shown = {number + after for number in panics for after in range(4)} | set(range(len(lines) - 30, len(lines)))
    return [line for number, line in enumerate(lines) if number in shown]


def report(outcomes: list[Outcome], red: list[Outcome], seed_flag: str) -> None:
    for outcome in red:
        print(f"\n--- from {outcome.log}", *excerpt(outcome), sep="\n")
    print()
    for outcome in outcomes:
        print(f"{outcome.step.name:<26} {verdict(outcome)}")
    for outcome in red:
        print(f"FAILED: {outcome.step.name}. Repeat it with: .ci/run {seed_flag}{outcome.step.name}")
