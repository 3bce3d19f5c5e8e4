"""Which of the things that slow steps need are not to be had on this machine.

A need is lacking if one of its programs is missing, or if the caller says so. It is never inferred from a failed download:
that would hide a broken pom or lock file.
"""

import shutil
from dataclasses import dataclass

from .steps import Refusal, Step, Table


@dataclass(frozen=True)
class Lacks:
    # By need.
    causes: dict[str, str]

    def cause_of_skip(self, step: Step) -> str | None:
        """None if the step has all that it needs."""
        lacking = [f"{need}: {self.causes[need]}" for need in step.needs if need in self.causes]
        return f"needs {'; '.join(lacking)}" if lacking else None


def find(table: Table, without: list[str]) -> Lacks:
    """`without` has the values of that flag."""
    causes = {}
    for need, programs in table.needs.items():
        if missing := [program for program in programs if not shutil.which(program)]:
            causes[need] = f"no {missing[0]} on the PATH"
    for value in without:
        for need in value.lower().replace(",", " ").split() or [value]:
            if need not in table.needs:
                raise Refusal(f"--without takes {', '.join(table.needs)}, not {need!r}")
            causes[need] = "left out by --without"
    return Lacks(causes)
