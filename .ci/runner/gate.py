"""The gate: what every change must pass, in three phases, on the programs that the tests have built."""

from pathlib import Path

from .checkout import Watch
from .job import Outcome
from .lanes import Lanes, report
from .steps import Step, Table

SEED = 1
# What a step needs if it runs the programs.
PREREQUISITES = ("downloads", "build")


def with_prerequisites(steps: list[Step], table: Table, has_programs: bool) -> list[Step]:
    needed = PREREQUISITES[:1] if has_programs else PREREQUISITES
    is_needed = any(step.needs_programs for step in steps)
    return [step for step in table.gate if step in steps or (is_needed and step.name in needed)]


def is_red(outcome: Outcome) -> bool:
    return outcome.result == "failed" or (outcome.result == "skipped" and not outcome.step.may_skip)


def run(steps: list[Step], lanes: Lanes, binaries: Path, seed: int, watch: Watch) -> bool:
    """Returns whether all steps ran, and none is red. After a red step no other starts."""
    outcomes: list[Outcome] = []
    variables = {"binaries": str(binaries), "seed": str(seed)}
    for phase in (1, 2, 3):
        chosen = [step for step in steps if step.phase == phase]
        for outcome in lanes.run(chosen, variables, lambda _: not any(map(is_red, outcomes))):
            outcomes.append(outcome)
            watch.look()
    red = list(filter(is_red, outcomes))
    report(outcomes, red, "" if seed == SEED else f"--seed {seed} ")
    ended = [outcome.step for outcome in outcomes if outcome.result != "stopped"]
    left = [step.name for step in steps if step not in ended]
    if left:
        print(f"not run: {' '.join(left)}")
    return not red and not left
