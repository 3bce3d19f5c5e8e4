"""The tracked file with the newest result of each slow step."""

from dataclasses import astuple, dataclass, fields
from pathlib import Path

from .steps import Refusal, Step

NEVER = "never"


@dataclass(frozen=True)
class Record:
    step: str
    # With + at its end if the working tree differed from it.
    commit: str
    result: str
    seconds: int
    seed: int
    # A time in UTC, or NEVER.
    last_pass: str


HEAD = "\t".join(field.name for field in fields(Record))


def read(path: Path, steps: list[Step]) -> dict[str, Record]:
    """The records of these steps."""
    records = {}
    for number, line in enumerate(path.read_text("utf-8-sig", "replace").splitlines() if path.exists() else [], 1):
        if not line.strip() or line == HEAD:
            continue
        try:
            step, commit, result, seconds, seed, last_pass = line.split()
            records[step] = Record(step, commit, result, int(seconds), int(seed), last_pass)
        except ValueError:
            raise Refusal(f"{path}:{number} is no result; delete that line: {line!r}") from None
    return {step.name: records[step.name] for step in steps if step.name in records}


def write(path: Path, records: dict[str, Record]) -> None:
    rows = ["\t".join(map(str, astuple(records[name]))) for name in sorted(records)]
    draft = path.with_suffix(".new")
    draft.write_text("\n".join([HEAD, *rows, ""]))
    draft.replace(path)


def summary(path: Path, steps: list[Step]) -> list[str]:
    """How the slow steps stand: each that is red or skipped, the counts, and the oldest pass."""
    try:
        records = read(path, steps)
    except Refusal as refusal:
        return [f"the results of the slow steps are unknown: {refusal}"]
    lines = [
        f"{record.result} on {record.commit}: .ci/run --seed {record.seed} {record.step}"
        for record in records.values()
        if record.result != "passed"
    ]
    results = [record.result for record in records.values()]
    counts = ", ".join(f"{results.count(result)} {result}" for result in ("passed", "failed", "skipped"))
    lines.append(f"newest results of the slow steps: {counts}, {len(steps) - len(records)} without a result")
    if passed := [record for record in records.values() if record.result == "passed"]:
        oldest = min(passed, key=lambda record: record.last_pass)
        lines.append(f"the oldest pass is that of {oldest.step}, at {oldest.last_pass} on {oldest.commit}")
    return lines
