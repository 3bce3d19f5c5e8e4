"""The slow steps: they run on optimized programs and with new seeds, and each result is recorded at once."""

import functools
import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from . import results
from .checkout import RESULTS, Checkout, Watch
from .job import Outcome
from .lanes import Lanes, report
from .needs import Lacks
from .results import NEVER, Record
from .steps import Step, Table


def due(steps: list[Step], records: dict[str, Record], checkout: Checkout, only_watched: bool) -> list[Step]:
    """The steps without a pass on today's files, in the order in which they run.

    With `only_watched`, a pass lasts until a file changes that the step watches.
    """
    here = Watch(checkout).label()
    changes_since = functools.cache(checkout.changed_since)

    def is_current(commit: str, step: Step) -> bool:
        changes = None if commit == NEVER or commit.endswith("+") else changes_since(commit)
        return changes is not None and not (step.is_touched_by(changes) if only_watched else changes)

    places = {}
    for step in steps:
        record = records.get(step.name)
        if record and record.result != "failed" and is_current(record.last_pass_commit, step):
            continue
        # A step that was just red or skipped comes last, so that a run which continues gets to the others.
        was_tried = record is not None and (record.commit == here or is_current(record.commit, step))
        last_pass = record.last_pass if record and record.last_pass != NEVER else ""
        places[step] = (was_tried, last_pass, step.alone, step.limit_s)
    return sorted(places, key=lambda step: places[step])


@dataclass
class SlowRun:
    table: Table
    checkout: Checkout
    lanes: Lanes
    lacks: Lacks
    seed: int
    binaries: Path
    # Otherwise the programs were given, may be of any commit, and no result is recorded.
    builds_programs: bool

    def run(self, chosen: list[Step]) -> bool:
        """Returns whether no step failed."""
        first, watch = len(self.lanes.outcomes), Watch(self.checkout)
        variables = {"binaries": str(self.binaries), "seed": str(self.seed), "OTTLA_FIRST_SEED": str(self.seed)}
        chosen = self.skip_impossible(chosen, watch)
        steps = [step for step in chosen if step in self.table.slow]
        setup = [step for step in self.table.setup if step in chosen or any(map(step.prepares, steps))]
        setup = [step for step in setup if self.builds_programs or not step.needs_programs]
        undone = set(setup)
        for outcome in self.lanes.run(setup, variables, lambda _: True):
            watch.look()
            if outcome.result in ("passed", "skipped"):
                undone.remove(outcome.step)
        # What a failed download holds back gets no result: it is neither skipped nor broken.
        self.run_and_record([step for step in steps if not any(each.prepares(step) for each in undone)], variables, watch)
        outcomes = self.lanes.outcomes[first:]
        red = [outcome for outcome in outcomes if outcome.result == "failed"]
        report(outcomes, red, f"--seed {self.seed} ")
        if needs := [need for outcome in red if outcome.step in self.table.setup for need in outcome.step.needs]:
            print(f"If this machine cannot reach their registries, add --without {','.join(needs)} to skip their steps.")
        ended = [outcome.step for outcome in outcomes if outcome.result != "stopped"]
        if left := [step.name for step in steps if step not in ended]:
            print(f"{len(left)} steps have not run: {' '.join(left)}")
        if not self.builds_programs:
            print("no result is recorded, since OTTLA_BINARIES is set")
        return not red

    def skip_impossible(self, steps: list[Step], watch: Watch) -> list[Step]:
        """Skips the steps that lack something, and returns the others."""
        possible = []
        for step in steps:
            if cause := self.lacks.cause_of_skip(step):
                self.record(self.lanes.skip(step, cause), watch.label())
            else:
                possible.append(step)
        return possible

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
            else:
                self.record(outcome, watch.label())
            path.write_text(json.dumps(stopped))

    def record(self, outcome: Outcome, commit: str) -> None:
        if not self.builds_programs or outcome.step not in self.table.slow:
            return
        path, name = self.checkout.top / RESULTS, outcome.step.name
        records = results.read(path, self.table.slow)
        record = Record(name, commit, outcome.result, outcome.seconds, self.seed, NEVER, NEVER)
        if outcome.result == "passed":
            record = replace(record, last_pass=datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"), last_pass_commit=commit)
        elif earlier := records.get(name):
            record = replace(record, last_pass=earlier.last_pass, last_pass_commit=earlier.last_pass_commit)
            if outcome.result == "skipped":
                if earlier.result == "failed":
                    # A machine that cannot run a step has not repaired it.
                    return
                record = replace(record, seconds=max(outcome.seconds, earlier.seconds))
        records[name] = record
        results.write(path, records)
