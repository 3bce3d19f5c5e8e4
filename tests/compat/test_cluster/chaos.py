#!/usr/bin/env python3
"""Runs test_applications.py without chaos, and then with 20 seeds. `run.sh` calls it, with the wheel installed.

usage: chaos.py FIRST_SEED

Each planted bug must show its own symptom with at least 18 seeds, and no correct application may fail with any.
"""

import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

SEEDS = 20
FOUND_MIN = 18
# The applications mostly wait.
RUNS_AT_ONCE = 3
BUGS = {
    "send_without_idempotence": "duplicated",
    "send_with_acks_1": "lost",
    "count_each_delivery": "duplicated",
    "commit_before_the_work": "lost",
}
CORRECT = ["send_idempotently", "book_then_commit", "book_with_the_consumer_protocol", "invoice_in_transactions"]


def failures(seed: int | None) -> tuple[dict[str, str], str]:
    """The message of each application's failure, and pytest's output."""
    with tempfile.NamedTemporaryFile() as results:
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--junit-xml={results.name}"]
        command += [str(Path(__file__).with_name("test_applications.py"))]
        command += [] if seed is None else [f"--ottla-chaos-seed={seed}"]
        output = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout
        cases = {case.attrib["name"].partition("[")[2].rstrip("]"): case for case in ElementTree.parse(results).iter("testcase")}
    if set(cases) != {*BUGS, *CORRECT}:
        sys.exit(f"{output}\nFAILED: not all applications have run")
    return {name: problem.get("message", "") for name, case in cases.items() for problem in case}, output


def main() -> None:
    failed, output = failures(None)
    if failed:
        sys.exit(f"{output}\nFAILED without chaos: {', '.join(failed)}")
    seeds = range(first := int(sys.argv[1]), first + SEEDS)
    print(f"seeds {seeds[0]} to {seeds[-1]}", flush=True)
    found: Counter[str] = Counter()
    with ThreadPoolExecutor(RUNS_AT_ONCE) as pool:
        for seed, (failed, output) in zip(seeds, pool.map(failures, seeds), strict=True):
            exposed = [name for name, symptom in BUGS.items() if f"symptom: {symptom}" in failed.get(name, "")]
            alarms = [name for name in CORRECT if name in failed]
            found.update(exposed + alarms)
            if alarms or len(exposed) < len(BUGS):
                print(f"{output}\nseed {seed}: missed {sorted(set(BUGS) - set(exposed))}, false alarms {alarms}", flush=True)
    for name, symptom in BUGS.items():
        print(f"{name}: {symptom} records with {found[name]} of {SEEDS} seeds")
    for name in CORRECT:
        print(f"{name}: failed with {found[name]} of {SEEDS} seeds")
    if any(found[name] < FOUND_MIN for name in BUGS) or any(found[name] for name in CORRECT):
        sys.exit("FAILED")


if __name__ == "__main__":
    main()
