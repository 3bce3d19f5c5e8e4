"""Reads steps.toml, whose head explains the keys."""

import fnmatch
import re
import tomllib
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path


class Refusal(Exception):
    """Why nothing can run, as a sentence."""


@dataclass(frozen=True)
class Step:
    name: str
    run: str
    limit_s: int
    lane: str
    phase: int | None = None
    watches: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    alone: bool = False
    may_skip: bool = False

    @property
    def needs_programs(self) -> bool:
        return "$binaries" in self.run

    def prepares(self, step: "Step") -> bool:
        """Whether this step of the setup must run before that slow one."""
        return bool(set(self.needs) & set(step.needs)) if self.needs else step.needs_programs

    def can_run_beside(self, other: "Step") -> bool:
        return not self.alone and not other.alone and self.lane != other.lane

    def is_touched_by(self, files: Iterable[str]) -> bool:
        # The module in x.rs has its parts in x/.
        return any(file in (path, f"{path}.rs") or file.startswith(f"{path}/") for file in files for path in self.watches)


@dataclass(frozen=True)
class Table:
    rust: str
    # The programs that each need calls for.
    needs: dict[str, list[str]]
    gate: list[Step]
    setup: list[Step]
    slow: list[Step]


def read(top: Path) -> Table:
    try:
        table = tomllib.loads((top / ".ci/steps.toml").read_text())
    except tomllib.TOMLDecodeError as error:
        raise Refusal(f".ci/steps.toml: {error}") from None
    sections: dict[str, list[Step]] = {}
    for section in ("gate", "setup", "slow"):
        sections[section] = []
        for name, keys in table[section].items():
            suite = re.search(r"tests/\S+", keys.get("run", ""))
            keys.setdefault("lane", suite[0] if suite else name)
            keys["watches"] = tuple(path for word in keys.get("watches", []) for path in table["areas"].get(word, [word]))
            keys["needs"] = tuple(keys.get("needs", []))
            try:
                step = Step(name, **keys)
            except TypeError as error:
                raise Refusal(f".ci/steps.toml: {name}: {error}") from None
            if problem := problem_of(step, section, table["needs"], top):
                raise Refusal(f".ci/steps.toml: {name} {problem}")
            if any(other.name == name for steps in sections.values() for other in steps):
                raise Refusal(f".ci/steps.toml: two steps have the name {name}")
            sections[section].append(step)
    return Table(table["rust"], table["needs"], **sections)


def problem_of(step: Step, section: str, needs: Collection[str], top: Path) -> str | None:
    if step.phase not in ((1, 2, 3) if section == "gate" else (None,)):
        return "needs the phase 1, 2 or 3 if it is in the gate, and none otherwise"
    if bool(step.watches) != (section == "slow"):
        return "must watch something if it is slow, and nothing otherwise"
    if step.needs and section == "gate":
        return "is in the gate, which must pass without any of the needs"
    if any(need not in needs for need in step.needs):
        return f"has an unknown need; give a list of these: {', '.join(needs)}"
    missing = [path for path in step.watches if not (top / path).exists() and not (top / f"{path}.rs").exists()]
    return f"watches {missing[0]}, which does not exist" if missing else None


def matching(steps: list[Step], patterns: list[str]) -> list[Step]:
    """The steps that match a pattern, in the order of the table."""
    for pattern in patterns:
        if not fnmatch.filter((step.name for step in steps), pattern):
            raise Refusal(f"no step here matches {pattern}; --list shows them")
    return [step for step in steps if any(fnmatch.fnmatch(step.name, pattern) for pattern in patterns)]
