"""The slow steps: they run on optimized programs and with new seeds, and each result is recorded at once."""

from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from . import results
from .checkout import RESULTS, Checkout
from .job import Outcome
from .lanes import Lanes, report
from .results import NEVER, Record
from .steps import Step, Table


def changes_since(record: Record | None, checkout: Checkout) -> list[str] | None:
    """The files that have changed since a result, or None if that is unknown."""
    return checkout.changed_since(record.commit) if record and not record.commit.endswith("+") else None


def due(steps: list[Step], records: dict[str, Record], checkout: Checkout, only_watched: bool) -> list[Step]:
    """The steps without a pass on today's files, in the order in which they run.

    With `only_watched`, a pass lasts until a file changes that the step watches.
    """
    places = {}
    for step in steps:
        record = records.get(step.name)
        changes = changes_since(record, checkout)
        is_current = changes is not None and not (step.is_touched_by(changes) if only_watched else changes)
        if record and record.result == "passed" and is_current:
            continue
        # A step that was just red or skipped comes last, so that a run which continues gets to the others.
        was_tried = is_current or (record is not None and record.commit == label(checkout, checkout.head()))
        last_pass = record.last_pass if record and record.last_pass != NEVER else ""
        places[step] = (was_tried, last_pass, step.alone, step.limit_s)
    return sorted(places, key=lambda step: places[step])


def label(checkout: Checkout, commit: str | None) -> str:
    """The name of the working tree in a record."""
    if commit is None:
        return "unknown+"
    return commit[:10] + ("" if checkout.changed_since(commit) == [] else "+")


@dataclass
class SlowRun:
    table: Table
    checkout: Checkout
    lanes: Lanes
    seed: int
    binaries: Path
    # Otherwise the programs were given, may be of any commit, and no result is recorded.
    builds_programs: bool

    def run(self, steps: list[Step]) -> bool:
        """Returns whether no step failed."""
        first, commit = len(self.lanes.outcomes), self.checkout.head()
        variables = {"binaries": str(self.binaries), "seed": str(self.seed), "OTTLA_FIRST_SEED": str(self.seed)}
        # Once the tree has differed from the commit, the programs may have the difference.
        names = {label(self.checkout, commit)}
        needs_programs = any(step.needs_programs for step in steps)
        setup = [
            step
            for step in self.table.setup
            if (step in steps or needs_programs) and (self.builds_programs or not step.needs_programs)
        ]
        steps = [step for step in steps if step in self.table.slow]
        prepared = list(self.lanes.run(setup, variables, lambda _: True))
        if all(outcome.result in ("passed", "skipped") for outcome in prepared):
            names.add(label(self.checkout, commit))
            records = results.read(self.checkout.top / RESULTS, self.table.slow)

            def fits(step: Step) -> bool:
                return step.name not in records or records[step.name].seconds < self.lanes.seconds_left()

            for outcome in self.lanes.run(steps, variables, fits):
                if self.builds_programs and outcome.result != "stopped":
                    self.record(outcome, max(names | {label(self.checkout, commit)}, key=len))
        outcomes = self.lanes.outcomes[first:]
        red = [outcome for outcome in outcomes if outcome.result == "failed"]
        report(outcomes, red, f"--seed {self.seed} ")
        ended = [outcome.step for outcome in outcomes if outcome.result != "stopped"]
        if left := [step.name for step in steps if step not in ended]:
            print(f"{len(left)} steps have not run: {' '.join(left)}")
        if not self.builds_programs:
            print("no result is recorded, since OTTLA_BINARIES is set")
        return not red

    def record(self, outcome: Outcome, commit: str) -> None:
        path, name = self.checkout.top / RESULTS, outcome.step.name
        records = results.read(path, self.table.slow)
        last_pass = records[name].last_pass if name in records else NEVER
        if outcome.result == "passed":
            last_pass = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        records[name] = Record(name, commit, outcome.result, outcome.seconds, self.seed, last_pass)
        results.write(path, records)
