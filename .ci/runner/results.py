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
    # How long the step takes. A skip does not lower it.
    seconds: int
    seed: int
    # A time in UTC, or NEVER.
    last_pass: str
    # Like `commit`, or NEVER.
    last_pass_commit: str


HEAD = "\t".join(field.name for field in fields(Record))


def read(path: Path, steps: list[Step]) -> dict[str, Record]:
    """The records of these steps."""
    records = {}
    for number, line in enumerate(path.read_text("utf-8-sig", "replace").splitlines() if path.exists() else [], 1):
        if not line.strip() or line == HEAD:
            continue
        try:
            step, commit, result, seconds, seed, last_pass, last_pass_commit = line.split()
            records[step] = Record(step, commit, result, int(seconds), int(seed), last_pass, last_pass_commit)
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
        f"failed on {record.commit}: .ci/run --seed {record.seed} {record.step}"
        for record in records.values()
        if record.result == "failed"
    ]
    if skipped := [record.step for record in records.values() if record.result == "skipped"]:
        lines.append(f"skipped in their newest run: {' '.join(skipped)}")
    results = [record.result for record in records.values()]
    counts = ", ".join(f"{results.count(result)} {result}" for result in ("passed", "failed", "skipped"))
    lines.append(f"newest results of the slow steps: {counts}, {len(steps) - len(records)} without a result")
    if never := [step.name for step in steps if step.name not in records or records[step.name].last_pass == NEVER]:
        lines.append(f"without any pass: {' '.join(never)}")
    if passed := [record for record in records.values() if record.last_pass != NEVER]:
        oldest = min(passed, key=lambda record: record.last_pass)
        lines.append(f"the oldest pass is that of {oldest.step}, at {oldest.last_pass} on {oldest.last_pass_commit}")
    return lines
