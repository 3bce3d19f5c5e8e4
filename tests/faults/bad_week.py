#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""A running cluster lives through faults while operators change it and clients of every kind use it.

An episode is one fault and several operations that overlap it. No acknowledged record may be lost or stored twice,
transactions must be whole, writes must resume while the fault lasts, /health must not say ok while they do not, and
the servers must stay within their memory.

Without --all, --only or --pauses, a random sample of several minutes runs. Faults that need root or strace are
reported as not run without them.
"""

import argparse
import contextlib
import fnmatch
import json
import os
import random
import signal
import statistics
import sys

from servers import Failed
from week import commands, workers
from week.faults import FAULTS
from week.operations import OPERATIONS

OPERATIONS_AT_ONCE = 6


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binaries", default="target/release", metavar="FOLDER", type=os.path.abspath,
                        help="folder with ottla, ottla-broker and ottla-coordinator (default: %(default)s)")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--sample", type=int, default=5, metavar="N", help="run N episodes (default: %(default)s)")
    which.add_argument("--all", action="store_true", help="run every pair of fault and operation once")
    which.add_argument("--only", nargs="+", metavar="FAULT:OPERATION", help="run these pairs; * matches any text")
    which.add_argument("--pauses", nargs="*", choices=FAULTS, metavar="FAULT",
                       help="print for how long each fault, or each of these, pauses writes: median and worst of ten")
    which.add_argument("--list", action="store_true", help="print the faults and the operations")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30), metavar="N",
                        help="repeats the random choices of an earlier run")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="clusters side by side (default: %(default)s)")
    parser.add_argument("--results", metavar="FILE", help="append each outcome to this file, and skip what has passed in it")
    parser.add_argument("--resume-within", type=float, default=20, metavar="SECONDS",
                        help="how long a write may wait; all other patience grows with it. Raise it on a busy machine "
                             "(default: %(default)s)")
    parser.add_argument("--keep", default="target/bad-week", metavar="FOLDER",
                        help="where failed episodes keep their logs (default: %(default)s)")
    arguments = parser.parse_args()
    for program in [] if arguments.list else ["ottla", "ottla-broker", "ottla-coordinator"]:
        if not os.access(os.path.join(arguments.binaries, program), os.X_OK):
            parser.error(f"{program} is missing in {arguments.binaries}: build it, or name its folder with --binaries")
    if min(arguments.jobs, arguments.sample, arguments.resume_within) < 1:
        parser.error("--jobs, --sample and --resume-within must be at least 1")
    return arguments


def groups_of(operations, chance):
    """Splits operations into few groups whose members may overlap."""
    groups = [[] for _ in range(-(-len(operations) // OPERATIONS_AT_ONCE))]
    for name in chance.sample(operations, len(operations)):
        free = [group for group in groups if all(OPERATIONS[each].occupies != OPERATIONS[name].occupies for each in group)]
        if not free:
            groups.append([])
            free = groups[-1:]
        min(free, key=len).append(name)
    return groups


def plan(arguments, passed):
    """The episodes, each as a fault and its operations. `passed` are the outcomes of an earlier run."""
    chance = random.Random(arguments.seed)
    if arguments.pauses is not None:
        return [(fault, []) for turn in range(10) for fault in arguments.pauses or FAULTS if turn >= len(pauses_of(fault, passed))]
    pairs = [f"{fault}:{operation}" for fault in FAULTS for operation in OPERATIONS]
    for pattern in arguments.only or []:
        if not fnmatch.filter(pairs, pattern):
            raise Failed(f"no pair matches {pattern}; --list shows the faults and the operations")
    wanted = {pair for pattern in arguments.only or ["*"] for pair in fnmatch.filter(pairs, pattern)}
    wanted -= {f"{outcome['fault']}:{operation}" for outcome in passed for operation in outcome["operations"]}
    groups = {fault: groups_of([each for each in OPERATIONS if f"{fault}:{each}" in wanted], chance) for fault in FAULTS}
    # Each fault comes once before any comes again.
    order = chance.sample(list(FAULTS), len(FAULTS))
    episodes = [(fault, groups[fault][turn]) for turn in range(len(OPERATIONS)) for fault in order if turn < len(groups[fault])]
    return episodes if arguments.all or arguments.only else episodes[:arguments.sample]


def pauses_of(fault, outcomes):
    return [outcome["pause_s"] for outcome in outcomes if outcome["fault"] == fault and not outcome["operations"]]


def print_pauses(faults, passed, failed):
    print("\n| failure | median | worst of ten |\n|---|---|---|")
    for fault in faults:
        pauses, failures = pauses_of(fault, passed), sum(outcome["fault"] == fault for outcome in failed)
        if failures or not pauses:
            cells = f"{failures} failed | " if failures else "not run | "
        else:
            cells = f"{statistics.median(pauses):.1f} s | {max(pauses):.1f} s"
        print(f"| {FAULTS[fault].text} | {cells} |")


def read_passed(path):
    if not path or not os.path.exists(path):
        return []
    with open(path) as file:
        return [outcome for outcome in map(json.loads, file) if "error" not in outcome]


def run(arguments):
    commands.check(os.path.join(arguments.binaries, "ottla"))
    passed, failed, episodes = read_passed(arguments.results), [], []
    planned = plan(arguments, passed)
    for number, (fault, operations) in enumerate(planned):
        if FAULTS[fault].is_possible():
            episodes.append({"number": number, "fault": fault, "operations": operations, "seed": f"{arguments.seed} {number}"})
    for fault in sorted({fault for fault, _ in planned if not FAULTS[fault].is_possible()}):
        print(f"not run: {fault} needs {FAULTS[fault].needs}")
    with contextlib.closing(workers.run(arguments, episodes)) as outcomes:
        for episode, outcome in outcomes:
            (failed if "error" in outcome else passed).append({**episode, **outcome})
            verdict = f"FAILED: {outcome['error']}" if "error" in outcome else f"writes paused for {outcome['pause_s']} s"
            print(f"{' + '.join([episode['fault'], *episode['operations']])} ({outcome['seconds']} s): {verdict}", flush=True)
            if arguments.results:
                with open(arguments.results, "a") as file:
                    print(json.dumps({**episode, **outcome}), file=file)
    for outcome in failed:
        pairs = " ".join(f"{outcome['fault']}:{operation}" for operation in outcome["operations"])
        again = f"--only {pairs}" if pairs else f"--pauses {outcome['fault']}"
        print(f"\nfailed: {outcome['fault']}: {outcome['error']}\n    logs: {outcome['logs']}\n"
              f"    again: {sys.argv[0]} --binaries {arguments.binaries} {again}")
    if arguments.pauses is not None:
        print_pauses(arguments.pauses or FAULTS, passed, failed)
    print(f"\nbad week: {len(episodes) - len(failed)} passed, {len(failed)} failed, {len(planned) - len(episodes)} not run "
          f"(seed {arguments.seed})")
    return 1 if failed else 77 if len(episodes) < len(planned) else 0


def main():
    arguments = parse_arguments()
    if arguments.list:
        print("faults:", *(f"  {name:<22}{fault.text}" for name, fault in FAULTS.items()), sep="\n")
        print("operations:", *(f"  {name:<22}{', '.join(each.commands)}" for name, each in OPERATIONS.items()), sep="\n")
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    print(f"seed {arguments.seed}", flush=True)
    try:
        return run(arguments)
    except Failed as failed:
        return f"error: {failed}"


if __name__ == "__main__":
    sys.exit(main())
