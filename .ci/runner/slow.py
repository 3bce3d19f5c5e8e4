"""The slow steps: they run on optimized programs and with new seeds, and each result is recorded at once."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from . import results
from .checkout import RESULTS, Checkout, Watch
from .job import Outcome
from .lanes import Lanes, report
from .results import NEVER, Record
from .steps import Step, Table


def due(steps: list[Step], records: dict[str, Record], checkout: Checkout, only_watched: bool) -> list[Step]:
    """The steps without a pass on today's files, in the order in which they run.

    With `only_watched`, a pass lasts until a file changes that the step watches.
    """
    here = Watch(checkout).label()
    commits = {record.commit for record in records.values()}
    changes_since = {commit: None if commit.endswith("+") else checkout.changed_since(commit) for commit in commits}
    places = {}
    for step in steps:
        record = records.get(step.name)
        changes = changes_since[record.commit] if record else None
        is_current = changes is not None and not (step.is_touched_by(changes) if only_watched else changes)
        if record and record.result == "passed" and is_current:
            continue
        # A step that was just red or skipped comes last, so that a run which continues gets to the others.
        was_tried = is_current or (record is not None and record.commit == here)
        last_pass = record.last_pass if record and record.last_pass != NEVER else ""
        places[step] = (was_tried, last_pass, step.alone, step.limit_s)
    return sorted(places, key=lambda step: places[step])


@dataclass
class SlowRun:
    table: Table
    checkout: Checkout
    lanes: Lanes
    seed: int
    binaries: Path
    # Otherwise the programs were given, may be of any commit, and no result is recorded.
    builds_programs: bool

    def run(self, chosen: list[Step]) -> bool:
        """Returns whether no step failed."""
        first, watch = len(self.lanes.outcomes), Watch(self.checkout)
        variables = {"binaries": str(self.binaries), "seed": str(self.seed), "OTTLA_FIRST_SEED": str(self.seed)}
        steps = [step for step in chosen if step in self.table.slow]
        needs_programs = any(step.needs_programs for step in steps)
        setup = [step for step in self.table.setup if needs_programs or step in chosen]
        setup = [step for step in setup if self.builds_programs or not step.needs_programs]
        is_ready = True
        for outcome in self.lanes.run(setup, variables, lambda _: True):
            watch.look()
            is_ready &= outcome.result in ("passed", "skipped")
        if is_ready:
            self.run_and_record(steps, variables, watch)
        outcomes = self.lanes.outcomes[first:]
        red = [outcome for outcome in outcomes if outcome.result == "failed"]
        report(outcomes, red, f"--seed {self.seed} ")
        ended = [outcome.step for outcome in outcomes if outcome.result != "stopped"]
        if left := [step.name for step in steps if step not in ended]:
            print(f"{len(left)} steps have not run: {' '.join(left)}")
        if not self.builds_programs:
            print("no result is recorded, since OTTLA_BINARIES is set")
        return not red

    def run_and_record(self, steps: list[Step], variables: dict[str, str], watch: Watch) -> None:
        # How long steps had run when they were stopped. Without it, a step that needs more than --minutes would take
        # all the time of every such run.
        path = self.lanes.logs.with_name("stopped.json")
        stopped: dict[str, int] = json.loads(path.read_text()) if path.exists() else {}
        records = results.read(self.checkout.top / RESULTS, self.table.slow)

        def fits(step: Step) -> bool:
            took = records[step.name].seconds if step.name in records else 0
            return max(took, 2 * stopped.get(step.name, 0)) < self.lanes.seconds_left()

        for outcome in self.lanes.run(steps, variables, fits):
            watch.look()
            before = stopped.pop(outcome.step.name, 0)
            if outcome.result == "stopped":
                stopped[outcome.step.name] = max(before, outcome.seconds)
            elif self.builds_programs:
                self.record(outcome, watch.label())
            path.write_text(json.dumps(stopped))

    def record(self, outcome: Outcome, commit: str) -> None:
        path, name = self.checkout.top / RESULTS, outcome.step.name
        records = results.read(path, self.table.slow)
        earlier = records.get(name)
        if outcome.result == "skipped" and earlier and earlier.result == "failed":
            # A machine that cannot run a step has not repaired it.
            return
        last_pass = earlier.last_pass if earlier else NEVER
        if outcome.result == "passed":
            last_pass = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        records[name] = Record(name, commit, outcome.result, outcome.seconds, self.seed, last_pass)
        results.write(path, records)
