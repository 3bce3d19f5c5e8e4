"""The promise of `ottla cluster health`: if it passes, every acknowledged record is readable and every partition takes
writes. The fault tests check it in each round, before they repair anything by hand."""

import json
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from .process import Failed, until

TIMEOUT_S = 60


class Wrong(Failed):
    """The cluster has broken its promise. Waiting does not help."""


class Unavailable(Failed):
    """The cluster does not serve, at least not yet."""


@dataclass
class Health:
    ottla: str
    bootstrap: str
    # Further flags of the command, such as those to log in.
    flags: Sequence[str] = ()

    def problems(self) -> list[str]:
        """Runs the command once. The list is empty if it passes."""
        command = [self.ottla, "cluster", "health", "--json", "-b", self.bootstrap, *self.flags]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        except subprocess.TimeoutExpired:
            return [f"no answer within {TIMEOUT_S} s"]
        if done.returncode == 0:
            return []
        reports = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
        return [problem["text"] for report in reports for problem in report.get("problems", [])] or [done.stderr.strip()]

    def check_promise(self, serve: Callable[[], object], patience_s: float) -> list[str]:
        """If health passes, `serve` must succeed: it reads everything and writes to every partition. It may raise
        `Unavailable` for `patience_s`, since clients take a while to find new leaders.

        Returns the problems instead if health fails, also if it only does so after `serve` has run into them."""
        began = time.monotonic()
        reason = None
        while not (problems := self.problems()):
            if reason and time.monotonic() - began > patience_s:
                raise Wrong(f"`ottla cluster health` passes, but {reason}")
            try:
                serve()
                break
            except Unavailable as unavailable:
                reason = unavailable
            except Failed as failed:
                raise Wrong(f"`ottla cluster health` passed, but {failed}") from None
        return problems

    def until_promise_holds(self, serve: Callable[[], object], patience_s: float) -> None:
        """The same for a cluster that must become healthy by itself."""
        problems: list[str] = []

        def holds() -> bool:
            problems[:] = self.check_promise(serve, patience_s)
            return not problems

        try:
            until(holds, "`ottla cluster health` passes", patience_s)
        except Wrong:
            raise
        except Failed as failed:
            raise Failed(f"{failed}; it says: {problems[:3]}") from None
