"""Prints differences as they are found, and counts them by kind."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Difference:
    # Has no numbers, so that the same cause gives the same kind. `allowed.tsv` lists kinds.
    kind: str
    kafka: str
    ottla: str


class Report:
    def __init__(self, command: str, verbose: bool) -> None:
        self._command = command
        self._verbose = verbose
        lines = Path(__file__).with_name("allowed.tsv").read_text().splitlines()
        self._allowed_kinds = {line.split("\t")[0].removesuffix("?") for line in lines if line and not line.startswith("#")}
        self._failures: Counter[str] = Counter()
        self._first_seeds: dict[str, int] = {}
        self._failed_seeds: set[int] = set()
        self._allowed: Counter[str] = Counter()
        self._notes: Counter[str] = Counter()
        self.compared: Counter[str] = Counter()

    def difference(self, seed: int, steps: list[str], difference: Difference) -> None:
        if difference.kind in self._allowed_kinds:
            self._allowed[difference.kind] += 1
        else:
            self.failure(seed, difference.kind, [*steps, f"Kafka: {difference.kafka}", f"Ottla: {difference.ottla}"])

    def failure(self, seed: int, kind: str, steps: list[str]) -> None:
        print(f"FAILED differential: seed {seed}: {kind}")
        if self._verbose or kind not in self._failures:
            for line in [*steps, f"repeat with: {self._command} --seed {seed} --sequences 1 --verbose"]:
                print(f"    {line}")
        self._failures[kind] += 1
        self._first_seeds.setdefault(kind, seed)
        self._failed_seeds.add(seed)

    def note(self, kind: str) -> None:
        self._notes[kind] += 1

    def summarize(self, sequences: int) -> bool:
        """Returns whether all sequences have passed."""
        failures = Counter({f"{kind} (seed {self._first_seeds[kind]})": count for kind, count in self._failures.items()})
        sections = {
            "Compared": self.compared,
            "For information": self._notes,
            "Allowed differences": self._allowed,
            "Failures": failures,
        }
        for title, counts in sections.items():
            if counts:
                print(f"{title}:")
            for kind, count in sorted(counts.items()):
                print(f"{count:7}  {kind}")
        failed = len(self._failed_seeds)
        print(f"differential: {sequences - failed} passed, {failed} failed")
        return failed == 0
