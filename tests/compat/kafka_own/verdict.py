#!/usr/bin/env python3
"""Compares the results of Kafka's tests with expected.tsv.

usage: verdict.py judge OUT FAMILY…    prints the counts; fails on an unexpected failure or pass, on a skip, and on a row that matches no test
       verdict.py settled OUT FAMILY   fails if a test has failed unexpectedly
       verdict.py forget OUT FAMILY    moves those failures to retried.tsv, so that the next run repeats the tests

With ONLY in the environment, which selects tests as in run.sh, the results may be incomplete.
"""
import os
import re
import sys
from collections import Counter
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

HERE = Path(__file__).parent
KINDS = ("internals", "controller", "difference", "harness")
# Tests of these kinds cannot run against any server but Kafka's own.
OUT_OF_REACH = ("internals", "controller")
ONLY = os.environ.get("ONLY", "")


@dataclass(frozen=True)
class Expected:
    pattern: str
    kind: str
    reason: str
    message: str = ""

    def covers(self, result):
        pattern = self.pattern.removesuffix("?")
        return fnmatchcase(result.name, pattern) or fnmatchcase(result.name, pattern + "#*")

    def explains(self, result):
        """A test is out of reach only if it got as far as the internals. It may have found a fault before."""
        if self.message:
            return self.message in result.message
        return self.kind not in OUT_OF_REACH or result.outcome == "internals"


@dataclass(frozen=True)
class Result:
    line: str
    outcome: str
    test: str
    message: str

    @property
    def name(self):
        """The test without its package."""
        return self.test.rsplit(".", 1)[-1]

    @property
    def has_failed(self):
        return self.outcome in ("failed", "internals", "crashed")


def lines(path):
    text = path.read_text(encoding="utf-8") if path.exists() else ""
    return [line for line in text.split("\n") if line and not line.startswith("#")]


def read_expected():
    rows = [Expected(*line.split("\t")) for line in lines(HERE / "expected.tsv")]
    for row in rows:
        if row.kind not in KINDS or not row.reason:
            sys.exit(f"expected.tsv: {row.pattern} needs a reason, and one of the kinds {', '.join(KINDS)}")
    return rows


def read_results(path):
    return [Result(line, *line.split("\t")[:3]) for line in lines(path)]


EXPECTED = read_expected()


def excuse(result):
    """The row that expects this test to fail, and to fail in this way. None excuses a broker's crash."""
    rows = (row for row in EXPECTED if row.covers(result) and result.outcome != "crashed")
    return next((row for row in rows if not result.has_failed or row.explains(result)), None)


def surprises(folder):
    results = read_results(folder / "results.tsv")
    return [result for result in results if result.has_failed and not excuse(result) and re.search(ONLY, result.test)]


def forget(folder):
    again = [result for result in surprises(folder) if result.outcome != "crashed"]
    if not again:
        return
    with open(folder / "retried.tsv", "a", encoding="utf-8") as retried:
        retried.writelines(result.line + "\n" for result in again)
    parents = tuple(result.test + "#" for result in again)
    kept = [
        result.line for result in read_results(folder / "results.tsv")
        if result not in again and (result.outcome == "crashed" or not result.test.startswith(parents))
    ]
    (folder / "results.tsv").write_text("".join(line + "\n" for line in kept), encoding="utf-8")
    classes = {result.test.split("#")[0] for result in again}
    finished = [line for line in lines(folder / "finished.txt") if line.split("#")[0] not in classes]
    (folder / "finished.txt").write_text("".join(line + "\n" for line in finished), encoding="utf-8")


def count(folder, problems):
    """Counts the results of a family, and adds what is wrong with them to `problems`."""
    results = read_results(folder / "results.tsv")
    retried = {result.test for result in read_results(folder / "retried.tsv")}
    counts = Counter()
    for result in results:
        row = excuse(result)
        if result.has_failed:
            counts[row.kind if row else "unexpected"] += 1
            if not row:
                problems.append(f"{result.outcome}: {result.name}: {result.message}\n    {folder}/failures/{result.test}.txt")
        elif result.outcome == "passed":
            counts["passed"] += 1
            counts["retried"] += result.test in retried
            if row and not row.pattern.endswith("?"):
                problems.append(f"passed, but expected.tsv lists it as {row.pattern}: {result.name}")
        else:
            counts["skipped"] += 1
            problems.append(f"{result.outcome}: {result.name}: {result.message}")
    counts["run"] = sum(counts[column] for column in ("passed", *KINDS, "unexpected"))
    repeated = {result.test for result in results if result.has_failed or result.outcome == "passed"}
    problems += [f"failed, and did not run again: {test}" for test in sorted(retried) if not has_run_again(test, repeated)]
    if not ONLY:
        problems += gaps(folder, results)
    return counts


def has_run_again(test, repeated):
    """A class has a result of its own only if its set-up or teardown fails. Then `forget` has all its tests repeated."""
    return test in repeated or any(other.startswith(test + "#") for other in repeated)


def gaps(folder, results):
    """Listed classes without results, and rows of expected.tsv for tests that the family's classes do not have."""
    listed = [line for line in lines(HERE / "families" / f"{folder.name}.txt") if " " not in line]
    classes = {result.test.split("#")[0] for result in results}
    finished = lines(folder / "finished.txt")
    found = [f"no results of {line}" for line in listed if line not in finished or line.split("#")[0] not in classes]
    names = {name.rsplit(".", 1)[-1] for name in classes if folder.name != "sample"}
    rows = [row for row in EXPECTED if row.pattern.split("#")[0] in names]
    return found + [f"expected.tsv: no test is called {row.pattern}" for row in rows if not any(map(row.covers, results))]


def judge(out, families):
    problems = []
    table = {family: count(out / family, problems) for family in families}
    table["all"] = total = sum(table.values(), Counter())
    columns = ("run", "passed", "retried", *KINDS, "unexpected", "skipped")
    print(f"{'family':12}" + "".join(f"{column:>11}" for column in columns))
    for family, counts in table.items():
        print(f"{family:12}" + "".join(f"{counts[column]:11}" for column in columns))
    possible = total["run"] - sum(total[kind] for kind in OUT_OF_REACH)
    if possible:
        print(f"{total['passed']} of the {possible} tests that another server can run pass: {100 * total['passed'] / possible:.1f} %")
        print(f"with those that need a KRaft controller: {100 * total['passed'] / (possible + total['controller']):.1f} %")
    if not total["run"]:
        problems.append("no test has run")
    for problem in problems:
        print(problem)
    return not problems


def main():
    match sys.argv[1:]:
        case ["judge", out, *families] if families:
            sys.exit(not judge(Path(out), families))
        case ["settled", out, family]:
            sys.exit(bool(surprises(Path(out) / family)))
        case ["forget", out, family]:
            forget(Path(out) / family)
        case _:
            sys.exit(__doc__)


main()
